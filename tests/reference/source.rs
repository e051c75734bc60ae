//! Reads comments, literals and constants from source files, which rustfmt has formatted.
//!
//! A search that finds nothing panics, so code that moves cannot silently empty a page.

use std::path::Path;

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub(crate) fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The text after the first `start`.
pub(crate) fn after<'a>(text: &'a str, start: &str) -> &'a str {
    text.split_once(start).unwrap_or_else(|| panic!("no {start:?} in {text:.200}")).1
}

/// The text after the first `start`, up to the next `end` if there is one.
pub(crate) fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    after(text, start).split(end).next().unwrap()
}

/// The identifier with which `text` begins.
pub(crate) fn identifier(text: &str) -> &str {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next().unwrap()
}

/// The string literals of some code that has no escaped quotation marks.
pub(crate) fn literals(code: &str) -> impl Iterator<Item = &str> {
    code.split('"').skip(1).step_by(2)
}

/// The text below a heading in the header of a module.
pub(crate) fn section(path: &str, title: &str) -> String {
    let text = read(path);
    let header = text.lines().map_while(|line| line.strip_prefix("//!"));
    let lines: Vec<_> = header.map(|line| line.strip_prefix(' ').unwrap_or(line)).collect();
    between(&lines.join("\n"), &format!("\n# {title}\n"), "\n# ").trim().to_owned()
}

/// The comment above the line that has this offset, as one line and without rustdoc's links.
pub(crate) fn comment_above(text: &str, offset: usize) -> String {
    let above = text[..offset].rsplit('\n').skip(1).map(str::trim);
    let comment = above.take_while(|line| line.starts_with("//"));
    let mut lines: Vec<_> = comment.map(|line| line.trim_start_matches('/').trim()).collect();
    assert!(!lines.is_empty(), "this needs a comment: {:.80}", &text[offset..]);
    lines.reverse();
    lines.join(" ").replace("[`", "`").replace("`]", "`")
}

/// The expression that defines a constant.
pub(crate) fn definition<'a>(text: &'a str, name: &str) -> &'a str {
    between(after(text, &format!("const {name}:")), "=", ";\n").trim()
}

/// The value of an integer expression without brackets, whose constants are defined in `text`.
pub(crate) fn evaluate(expression: &str, text: &str) -> u64 {
    for operator in [" << ", " + ", " - ", " * ", " / "] {
        let Some((left, right)) = expression.rsplit_once(operator) else { continue };
        // Products and quotients are evaluated from left to right.
        if operator == " * " && right.contains(" / ") {
            continue;
        }
        let (left, right) = (evaluate(left, text), evaluate(right, text));
        return match operator {
            " << " => left << right,
            " + " => left + right,
            " - " => left - right,
            " * " => left * right,
            _ => left / right,
        };
    }
    let operand = expression.split(" as ").next().unwrap().trim_start_matches("limits::");
    operand.replace('_', "").parse().unwrap_or_else(|_| evaluate(definition(text, operand), text))
}

#[test]
fn expressions_have_the_values_that_the_compiler_gives_them() {
    let text = "const A: u32 = 1_000;\nconst B: u64 = A as u64 + 2 * 3;\n";
    for (expression, value) in
        [("B", 1_006), ("3 * 5 / 2", 7), ("5 / 2 * 3", 6), ("9 - 2 - 3", 4), ("1 << 2 + 1", 8)]
    {
        assert_eq!(evaluate(expression, text), value, "{expression}");
    }
}
