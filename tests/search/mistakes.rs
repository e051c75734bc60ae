//! A query or a setting as people type it finds what they meant, or warns.

use serde_json::{Value, json};

use super::{enable, eventually, keys, load, lone_node};
use crate::harness::{Node, cli, printed};

fn cities() -> Node {
    let node = lone_node(&[]);
    let values = [
        ("a", r#"{"city":"London","age":36,"price":"999.50","low":-5,"pub name":"O'Neill's"}"#),
        ("b", r#"{"city":"London","age":41,"price":"1,219.99","note":"war and peace"}"#),
        ("c", r#"{"city":"New York","age":85,"note":"a || b"}"#),
    ];
    load(&node, values);
    enable(&node, "text");
    node
}

/// The sorted keys of the hits, and the warnings.
fn outcome(node: &Node, mut request: Value) -> (String, String) {
    (request["cmd"], request["fresh"]) = ("SEARCH".into(), true.into());
    let reply = eventually(node, &request);
    let mut found = keys(&reply);
    found.sort();
    (found.concat(), reply.get("warnings").map(Value::to_string).unwrap_or_default())
}

#[test]
fn what_has_one_meaning_is_found_without_a_warning() {
    let node = cities();
    for (query, meant) in [
        ("city:London and age:>40", "b"),
        ("city:London&&age:>40", "b"),
        ("peace And city:London", "b"),
        ("city:London or city:York", "abc"),
        ("(age:36) | (age:85)", "ac"),
        ("peace || york", "bc"),
        ("age:(36 or 85)", "ac"),
        ("city:London not age:36", "b"),
        ("city:London and not age:36", "b"),
        ("!city:London", "c"),
        ("!(age:36 or age:41)", "c"),
        ("city:='New York'", "c"),
        ("city:=\u{201c}New York\u{201d}", "c"),
        ("city:!=\u{2018}New York\u{2019}", "ab"),
        ("\u{201e}york new\u{201c}", ""),
        ("\u{201c}pub name\u{201d}:='O'Neill's'", "a"),
        ("low:-5", "a"),
        ("low:(-5 OR 1)", "a"),
        ("age:[36 TO 41] -peace", "a"),
        ("\"war and peace\"", "b"),
        ("note:=\"a || b\"", "c"),
        ("price:*", "ab"),
    ] {
        for request in [json!({"query": query}), json!({"filter": query})] {
            assert_eq!(outcome(&node, request), (meant.to_owned(), String::new()), "{query}");
        }
    }
    let prose = json!({"query": "peace or not york", "mode": "any"});
    assert_eq!(outcome(&node, prose), ("bc".to_owned(), String::new()));
}

#[test]
fn what_has_two_meanings_gets_a_warning() {
    let node = cities();
    for (query, expected, warning) in [
        ("city:-London", "c", "was read as `NOT city:`"),
        ("city:!'New York'", "ab", "was read as `NOT city:`"),
        ("war and peace", "b", "write AND"),
        ("city:London or York", "", "write OR"),
        ("london !peace", "b", "write NOT"),
        ("city:London - age:36", "a", "write NOT"),
        ("city:London,York", "", "field:(a OR b)"),
        ("city:\u{2013}London", "c", "was read as `NOT city:`"),
        ("london \u{2212}peace", "a", ""),
        ("-city:New York", "", "quotation marks"),
        ("city IN (London,Paris)", "", "field:(a OR b)"),
        ("city:London&age:36", "", "spaces separate conditions"),
        ("city\u{ff1a}London", "", "ASCII colon"),
        ("peace^2", "", "boosted"),
        ("city:Lond%", "", "wildcard"),
        ("note:null", "", "-field:*"),
        ("city:=New York", "", "quotation marks"),
        ("age:>30 <40", "", "a range is written"),
        ("price:>500", "a", "some values of price are text"),
        ("price:1219.99", "", "some values of price are text"),
    ] {
        let (found, warnings) = outcome(&node, json!({"query": query}));
        assert!(found == expected && warnings.contains(warning), "{query}: {found} {warnings}");
    }
    assert!(outcome(&node, json!({"sort": "price"})).1.contains("not sorted as numbers"));
}

#[test]
fn a_chosen_field_that_no_value_has_gets_a_warning() {
    let node = cities();
    node.resp().say("HSET d title peace");
    for (fields, is_mistyped) in [("note,title,ctiy", true), ("note, title", false)] {
        let set =
            cli(&["bucket", "set", "default", "--search-fields", fields, "--addr", &node.addr()]);
        assert!(set.status.success(), "{}", printed(&set));
        let (found, warnings) = outcome(&node, json!({"query": "peace"}));
        assert_eq!(found, "bd");
        for said in [printed(&set), warnings] {
            assert_eq!(said.matches("has a field").count(), usize::from(is_mistyped), "{said}");
            assert_eq!(said.contains("has a field ctiy"), is_mistyped, "{said}");
        }
    }
}
