//! Tests of the stored form, of paths and of edits.

use rand::RngExt as _;
use serde_json::Value as Tree;

use super::{Edits, Node, Path, canonical, merged};
use crate::fuzz::{self, mutate};
use crate::limits::{DOCUMENT_DEPTH_MAX, DOCUMENT_PATH_BYTES_MAX, DOCUMENT_PATH_DEPTH_MAX};
use crate::redis::eval::Meter;

const DOCUMENT: &str =
    r#"{"a":[1,2.5,{"a":"x\"],","b":true},[]],"b":{"a":1,"c":[0,1,2,3]},"c-d":null,"e":{}}"#;
const PATHS: [&str; 10] = [
    "$..a",
    "$..*",
    "$.b.c[-1,0]",
    "$.b.c[3:0:-2]",
    "$.b.c[1:]",
    "$['a'][2].*",
    "$..[?(@>=1&&@<3)]",
    "$..[?(@.a==1||!@.b)]",
    "$.a[?(@.a>'w')]",
    "$.b.c[?(@!=$.a[0])]",
];

fn stored(text: &str) -> Result<String, String> {
    canonical(text.as_bytes()).map(|it| String::from_utf8(it.into()).unwrap())
}

fn selected(path: &str) -> Option<Vec<String>> {
    let meter = Meter::default();
    let nodes = Path::parse(path.as_bytes(), &meter).ok()?.select(DOCUMENT.as_bytes(), &meter);
    Some(nodes.ok()?.iter().map(|it| String::from_utf8_lossy(it.text).into()).collect())
}

#[test]
fn the_stored_form_is_fixed() {
    for (given, expected) in [
        (" { \"b\" : [ ] , \"a\" : { } } ", r#"{"b":[],"a":{}}"#),
        (r#"{"a":1,"b":2,"\u0061":{"c":3,"c":4}}"#, r#"{"a":{"c":4},"b":2}"#),
        (r#""\u00e9\/\u000a\u001F\ud83d\ude00""#, "\"\u{e9}/\\n\\u001f\u{1f600}\""),
        (
            "[-9223372036854775808,18446744073709551615]",
            "[-9223372036854775808,18446744073709551615]",
        ),
        ("[18446744073709551616,-0,1E2,1.50]", "[1.8446744073709552e19,-0.0,100.0,1.5]"),
        ("[1e15,1e16,1e-5,1e-6]", "[1000000000000000.0,1e16,0.00001,1e-6]"),
    ] {
        assert_eq!(stored(given).as_deref(), Ok(expected));
    }
    for invalid in ["", "{", "[1,]", "01", "1 2", "1e999", "NaN", r#""\ud800""#, "\"\n\""] {
        assert!(stored(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn a_double_keeps_all_its_bits() {
    let (mut random, rounds) = fuzz::start(2_000, 200_000);
    let doubles = (0..rounds).map(|_| f64::from_bits(random.random()));
    for double in doubles.filter(|it| it.is_finite()) {
        let read: f64 = stored(&format!("{double:e}")).unwrap().parse().unwrap();
        assert_eq!(read.to_bits(), double.to_bits());
    }
}

#[test]
fn any_text_is_refused_or_stored_with_its_meaning() {
    let (mut random, rounds) = fuzz::start(3_000, 300_000);
    for _ in 0..rounds {
        let text = mutate(&mut random, &[DOCUMENT, r#"[ {"a":1, "a":"\u0041"}, -1.5e3 ]"#]);
        let (stored, tree) = (canonical(&text).ok(), serde_json::from_slice::<Tree>(&text).ok());
        assert_eq!(stored.is_some(), tree.is_some(), "{}", text.escape_ascii());
        let Some(stored) = stored else { continue };
        assert_eq!(canonical(&stored).as_ref(), Ok(&stored));
        // The other parser may round a long number differently.
        if !stored.windows(2).any(|it| it[0].is_ascii_digit() && b".e".contains(&it[1])) {
            assert_eq!(stored, tree.unwrap().to_string());
        }
    }
}

#[test]
fn paths_select_what_the_evaluator_of_the_library_does() {
    let tree: Tree = serde_json::from_str(DOCUMENT).unwrap();
    for path in PATHS {
        let found = jsonpath_rust::query::js_path_vals(path, &tree).unwrap();
        assert!(!found.is_empty(), "{path}");
        assert_eq!(selected(path), Some(found.iter().map(ToString::to_string).collect()), "{path}");
    }
}

#[test]
fn the_dialect_of_redis_is_rewritten() {
    for (path, standard) in [
        ("b.c[1]", "$.b.c[1]"),
        (r#"["b"].a"#, "$.b.a"),
        ("..a", "$..a"),
        ("$.c-d", "$['c-d']"),
        ("$.a.[1]", "$.a[1]"),
        ("$.a[?(@ == 2.5)]", "$.a[1]"),
    ] {
        assert_eq!(selected(path), selected(standard).filter(|it| !it.is_empty()), "{path}");
    }
    for invalid in ["", "$.", "$..", "$[", "$.a b", "$[?(@.a=~'x')]", "$[?length(@)>1]"] {
        assert_eq!(selected(invalid), None, "{invalid}");
    }
}

#[test]
fn each_limit_is_reached() {
    let nested = |depth| ["[".repeat(depth), "]".repeat(depth)].concat();
    assert!(stored(&nested(DOCUMENT_DEPTH_MAX)).is_ok());
    assert!(stored(&nested(DOCUMENT_DEPTH_MAX + 1)).is_err());
    assert!(stored(&nested(100_000)).is_err());
    assert!(selected(&"a".repeat(DOCUMENT_PATH_BYTES_MAX)).is_some());
    assert!(selected(&"a".repeat(DOCUMENT_PATH_BYTES_MAX + 1)).is_none());
    let filters = |depth| format!("${}{}", "[?@".repeat(depth), "]".repeat(depth));
    assert!(selected(&filters(DOCUMENT_PATH_DEPTH_MAX)).is_some());
    assert!(selected(&filters(DOCUMENT_PATH_DEPTH_MAX + 1)).is_none());
}

#[test]
fn removing_what_any_path_selects_leaves_canonical_text() {
    let (mut random, rounds) = fuzz::start(3_000, 300_000);
    for _ in 0..rounds {
        let (text, meter) = (mutate(&mut random, &PATHS), Meter::default());
        let Some(path) = Path::parse(&text, &meter).ok().filter(|it| !it.is_root()) else {
            continue;
        };
        let mut edits = Edits::default();
        for node in path.select(DOCUMENT.as_bytes(), &meter).unwrap() {
            edits.remove(node, DOCUMENT.as_bytes());
        }
        if let Some(rest) = edits.apply(DOCUMENT.as_bytes(), |_| Ok(())).unwrap() {
            assert_eq!(canonical(&rest).as_ref(), Ok(&rest), "{path:?}");
        }
    }
}

#[test]
fn a_patch_replaces_all_but_objects_and_keeps_no_null_member() {
    for (target, patch, expected) in [
        (r#"{"z":1,"y":2,"x":3}"#, r#"{"w":0,"y":null,"z":[]}"#, r#"{"z":[],"x":3,"w":0}"#),
        (r#"{"a":{"b":null}}"#, r#"{"a":{"c":{"d":null}}}"#, r#"{"a":{"b":null,"c":{}}}"#),
        ("[1]", r#"{"a":null,"b":[null]}"#, r#"{"b":[null]}"#),
        (r#"{"a":1}"#, "null", "null"),
    ] {
        let [target, patch] = [target, patch].map(|it| Node::root(it.as_bytes()));
        assert_eq!(merged(target, patch, &Meter::default()).unwrap(), expected.as_bytes());
    }
}
