//! The HTML report: the space-time diagram, its data and its script in one file.

use super::Document;

const HTML: &str = include_str!("page.html");
const CSS: &str = include_str!("page.css");
const SCRIPT: &str = concat!(include_str!("page.js"), include_str!("clients.js"));

/// Renders the page. Text from the run appears only inside the JSON, where `<` is escaped, so no
/// key or value can close the script or open a tag.
pub(super) fn text(document: &Document<'_>) -> String {
    let data = serde_json::to_string(document).expect("a story is plain data");
    let data = data.replace('<', "\\u003c").replace('\u{2028}', "\\u2028");
    let title = if document.story.held { "held" } else { "broken" };
    let mut page = String::with_capacity(HTML.len() + CSS.len() + SCRIPT.len() + data.len());
    let mut rest = HTML;
    for (mark, text) in
        [("{{title}}", title), ("{{css}}", CSS), ("{{data}}", &data), ("{{script}}", SCRIPT)]
    {
        let (before, after) = rest.split_once(mark).expect("page.html has each mark, in order");
        page.push_str(before);
        page.push_str(text);
        rest = after;
    }
    page.push_str(rest);
    page
}
