//! Keeps a spreadsheet from running cells of a CSV file as formulas.
//!
//! A cell that begins with `=`, `+`, `-` or `@` is a formula, even in quotes, unless an apostrophe
//! comes first. Where the list separator is a semicolon, a spreadsheet also starts new cells inside
//! a quoted field. Source: OWASP, "CSV Injection".

/// Tells a spreadsheet that the file is UTF-8.
pub(crate) const BYTE_ORDER_MARK: &str = "\u{feff}";

/// The `encoding` of a row of CSV to which [`as_text`] was applied.
pub(crate) const ENCODING: &str = "apostrophe";

/// The characters that start a formula, with their full-width forms.
const FORMULA_STARTS: [char; 8] =
    ['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];
/// The characters after which a spreadsheet may start a cell inside a field.
const CELL_ENDS: [char; 4] = [';', '\t', '\n', '\r'];

/// Whether a spreadsheet could run any of the field as a formula. A signed number is only a number.
pub(crate) fn has_formula(field: &str) -> bool {
    !field.trim().parse::<f64>().is_ok_and(f64::is_finite)
        && field.split(CELL_ENDS).any(starts_formula)
}

/// The field with an apostrophe wherever a formula could start.
pub(crate) fn as_text(field: &str) -> String {
    let mut text = String::with_capacity(field.len() + 1);
    for (index, part) in field.split_inclusive(CELL_ENDS).enumerate() {
        if needs_apostrophe(index, part) {
            text.push('\'');
        }
        text.push_str(part);
    }
    text
}

/// Undoes [`as_text`].
pub(crate) fn from_text(text: &str) -> String {
    let parts = text.split_inclusive(CELL_ENDS).enumerate();
    parts
        .map(|(index, part)| {
            part.strip_prefix('\'').filter(|rest| needs_apostrophe(index, rest)).unwrap_or(part)
        })
        .collect()
}

/// A formula that has apostrophes of its own gets one more, so that the added one can be told.
fn needs_apostrophe(index: usize, part: &str) -> bool {
    let part = part.trim_start_matches('\'');
    starts_formula(part) || index == 0 && part.starts_with(['\t', '\r'])
}

/// Spreadsheets may skip spaces, control characters and quotes before they look at a cell.
fn starts_formula(text: &str) -> bool {
    let is_skipped = |it: char| it.is_whitespace() || it.is_control() || it == '"';
    text.trim_start_matches(is_skipped).starts_with(FORMULA_STARTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_apostrophe_precedes_every_possible_formula_and_nothing_else() {
        for (field, text) in [
            ("=1+1", "'=1+1"),
            ("@SUM(A1)", "'@SUM(A1)"),
            ("-5", "'-5"),
            ("  +1", "'  +1"),
            ("\t=1", "'\t'=1"),
            ("\u{ff1d}1", "'\u{ff1d}1"),
            ("a;=1\n-2", "a;'=1\n'-2"),
            ("a;\"=1", "a;'\"=1"),
            ("a=1; b-2", "a=1; b-2"),
            ("'=1", "''=1"),
            ("'tis", "'tis"),
            ("", ""),
        ] {
            assert_eq!(as_text(field), text);
            assert_eq!(from_text(text), field);
        }
    }

    #[test]
    fn a_signed_number_is_no_formula() {
        assert!(["=1", "-1+2", "+cmd", "\n@x", "-inf", "a;=1"].into_iter().all(has_formula));
        assert!(!["-5", "+1.5e3", "a=1", ""].into_iter().any(has_formula));
    }
}
