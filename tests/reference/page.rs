//! Builds a Markdown page, and compares it with the one under docs/.

use crate::source;

const UPDATE: &str = "UPDATE_DOCS=1 cargo test --test reference";

/// The blocks of a page, which blank lines separate.
pub(crate) struct Page(Vec<String>);

impl Page {
    pub(crate) fn new(title: &str) -> Self {
        let notice = format!("Generated from the code by `{UPDATE}`. Do not edit.");
        Self(vec![notice, format!("# {title}")])
    }

    pub(crate) fn heading(&mut self, title: &str) {
        self.0.push(format!("## {title}"));
    }

    pub(crate) fn verbatim(&mut self, text: &str) {
        self.0.push(format!("```text\n{}\n```", text.trim_end()));
    }

    /// Copies a section of a module's header, with its heading.
    pub(crate) fn section(&mut self, path: &str, title: &str) {
        self.heading(title);
        self.0.push(source::section(path, title));
    }

    pub(crate) fn table<const N: usize>(
        &mut self,
        columns: [&str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) {
        let head = [columns, ["---"; N]].map(|row| row.map(String::from));
        let line = |row: [String; N]| row.map(|cell| cell.replace('|', "\\|")).join(" | ");
        let lines: Vec<_> =
            head.into_iter().chain(rows).map(|row| format!("| {} |", line(row))).collect();
        assert!(lines.len() > 2, "the table after {:?} is empty", self.0.last());
        self.0.push(lines.join("\n"));
    }

    /// Fails unless the page has `name` in backticks, also as the name of a TOML table.
    pub(crate) fn must_name(&self, name: &str) {
        let forms = [code(name), format!("[{name}]")];
        let is_named = self.0.iter().any(|block| forms.iter().any(|form| block.contains(form)));
        assert!(is_named, "no comment behind the page {:?} explains `{name}`", self.0[1]);
    }

    /// Fails if the file differs from this page. With `UPDATE_DOCS=1` it writes the file first.
    pub(crate) fn check(self, path: &str) {
        let fresh = self.0.join("\n\n") + "\n";
        if std::env::var_os("UPDATE_DOCS").is_some_and(|value| value == "1") {
            std::fs::write(source::root().join(path), &fresh).unwrap();
        }
        let stored = source::read(path);
        let difference = stored.lines().zip(fresh.lines()).find(|(old, new)| old != new);
        let (old, new) = difference.unwrap_or_default();
        assert!(stored == fresh, "{path} is stale; run `{UPDATE}`\n- {old}\n+ {new}");
    }
}

pub(crate) fn code(text: &str) -> String {
    format!("`{text}`")
}

pub(crate) fn code_list(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    items.into_iter().map(|item| code(item.as_ref())).collect::<Vec<_>>().join(", ")
}

/// A number with commas between its thousands.
pub(crate) fn number(value: u64) -> String {
    if value < 1_000 {
        return value.to_string();
    }
    format!("{},{:03}", number(value / 1_000), value % 1_000)
}

/// A quantity in the last of the ascending `units` that divides it.
pub(crate) fn quantity(value: u64, units: &[(u64, &str)]) -> String {
    let (size, unit) = units.iter().rfind(|(size, _)| value.is_multiple_of(*size)).unwrap();
    format!("{}{unit}", number(value / size))
}
