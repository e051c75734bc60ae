//! docs/errors.md: the error codes, with the comments of their variants and constants, and what the
//! RESP and HTTP encoders make of them.

use std::collections::BTreeMap;

use crate::page::{Page, code, code_list};
use crate::source::{after, between, comment_above, identifier, literals, read};

const FAULT: &str = "src/core/api/fault/mod.rs";
const RESP: &str = "src/core/wire/resp/answer.rs";
const HTTP: &str = "src/server/http/problem.rs";

/// Each enum of errors and its file, and the function that encodes it in RESP and its file.
const ENUMS: [[&str; 4]; 3] = [
    ["Fault", FAULT, "error_line", RESP],
    ["Denial", "src/core/api/access/mod.rs", "denial_line", RESP],
    ["Rejection", "src/core/api/conditional.rs", "rejection_line", "src/core/redis/mod.rs"],
];

#[test]
fn the_page_is_current() {
    let http = read(HTTP);
    let statuses = between(&http, "fn status_of(", "\n}");
    let mut page = Page::new("Error codes");
    page.section(FAULT, "Outcomes");
    page.heading("Requests");
    page.table(["code", "Redis prefix", "meaning"], request_errors());
    page.section(HTTP, "Other codes");
    literals(statuses).for_each(|name| page.must_name(name));
    page.heading("HTTP statuses");
    page.table(["status", "codes"], status_rows(statuses));
    page.heading("Cluster changes");
    page.table(["code", "meaning"], constants("src/core/cluster/ring/api.rs"));
    page.heading("Between nodes");
    let files = ["src/core/cluster/message.rs", "src/server/peer/auth.rs"];
    page.table(["code", "meaning"], files.into_iter().flat_map(constants));
    page.check("docs/errors.md");
}

/// One row for each code. Variants that share a code share its row.
fn request_errors() -> impl Iterator<Item = [String; 3]> {
    let mut meanings: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for [name, path, encoder, encoder_path] in ENUMS {
        let (text, encoder_text) = (read(path), read(encoder_path));
        let codes = between(&text, "fn code(", "\n    }");
        let prefixes = between(&encoder_text, &format!("fn {encoder}("), "\n}");
        let variants = between(&text, &format!("pub enum {name} {{"), "\n}");
        for (offset, _) in variants.match_indices("#[error(") {
            if variants[offset..].starts_with("#[error(transparent)]") {
                continue;
            }
            let variant = identifier(after(&variants[offset..], ")]\n").trim_start());
            let key = [codes, prefixes].map(|arms| code(first_word_of_arm(arms, variant)));
            meanings.entry(key).or_default().push(comment_above(variants, offset));
        }
    }
    meanings.into_iter().map(|([name, prefix], texts)| [name, prefix, texts.join(" Or: ")])
}

/// The first word of the string that a `match` gives for a variant.
fn first_word_of_arm<'a>(arms: &'a str, variant: &str) -> &'a str {
    let mut paths = arms.match_indices("::").map(|(offset, _)| &arms[offset + 2..]);
    let arm = paths.find(|rest| identifier(rest) == variant);
    identifier(after(arm.unwrap_or_else(|| panic!("no arm has {variant}")), "\""))
}

fn status_rows(arms: &str) -> Vec<[String; 2]> {
    let pieces: Vec<_> = arms.split("StatusCode::").collect();
    let row = |pair: &[&str]| {
        let codes = code_list(literals(pair[0]));
        let codes = if codes.is_empty() { "all others".into() } else { codes };
        [status_number(identifier(pair[1])).to_string(), codes]
    };
    pieces.windows(2).map(row).collect()
}

/// Source: the IANA registry of HTTP status codes.
fn status_number(name: &str) -> u16 {
    match name {
        "BAD_REQUEST" => 400,
        "UNAUTHORIZED" => 401,
        "FORBIDDEN" => 403,
        "NOT_FOUND" => 404,
        "METHOD_NOT_ALLOWED" => 405,
        "CONFLICT" => 409,
        "PRECONDITION_FAILED" => 412,
        "PAYLOAD_TOO_LARGE" => 413,
        "MISDIRECTED_REQUEST" => 421,
        "TOO_MANY_REQUESTS" => 429,
        "INTERNAL_SERVER_ERROR" => 500,
        "SERVICE_UNAVAILABLE" => 503,
        "GATEWAY_TIMEOUT" => 504,
        "INSUFFICIENT_STORAGE" => 507,
        _ => panic!("add the number of {name} here"),
    }
}

fn constants(path: &str) -> Vec<[String; 2]> {
    let text = read(path);
    let row = |offset| [code(between(&text[offset..], "\"", "\"")), comment_above(&text, offset)];
    let rows: Vec<_> = text.match_indices("const CODE_").map(|(offset, _)| row(offset)).collect();
    assert!(!rows.is_empty(), "{path} defines no code");
    rows
}
