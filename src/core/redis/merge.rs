//! Read-time conflict resolution: a plain read returns the winning sibling, or merges the siblings
//! by the bucket's rule.
//!
//! Stored data is never merged. All siblings remain until a write supersedes them, so a rule can be
//! changed or removed at any time, and nodes that do not know it yet lose nothing.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use bytes::Bytes;
use serde_json::value::RawValue;

use crate::api::Merge;
use crate::api::collection::Kind;
use crate::causality::Entry;

/// The maximum depth to which JSON objects are merged; deeper down, the newest value wins.
const DEPTH_MAX: u8 = 32;

/// Merges the siblings of a key, of which the first is the winner. `None` if there is nothing to
/// merge or the rule does not apply to them; then the winner is shown unchanged.
pub(crate) fn siblings(siblings: &[impl Borrow<Entry>], rule: Option<Merge>) -> Option<Bytes> {
    let rule = rule.filter(|_| siblings.len() > 1)?;
    let texts = siblings.iter().rev().map(Borrow::borrow).map(|entry: &Entry| {
        std::str::from_utf8(&entry.payload).ok().filter(|_| Kind::of(entry) == Kind::String)
    });
    merged(rule, &texts.collect::<Option<Vec<_>>>()?).map(Bytes::from)
}

/// Merges values given oldest first. `None` if one of them has the wrong type for the rule.
fn merged(merge: Merge, texts: &[&str]) -> Option<String> {
    match merge {
        Merge::Union => union(texts),
        Merge::Json => fields(texts, 0),
        Merge::Max => extreme(texts, false),
        Merge::Min => extreme(texts, true),
    }
}

/// The union of JSON arrays. Elements keep their text, so long numbers lose no precision.
fn union(lists: &[&str]) -> Option<String> {
    let (mut seen, mut elements) = (BTreeSet::new(), Vec::new());
    for list in lists {
        let list: Vec<&RawValue> = serde_json::from_str(list).ok()?;
        elements.extend(list.into_iter().filter(|element| seen.insert(element.get())));
    }
    serde_json::to_string(&elements).ok()
}

fn fields(objects: &[&str], depth: u8) -> Option<String> {
    let mut fields: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for object in objects {
        let object: BTreeMap<String, &RawValue> = serde_json::from_str(object).ok()?;
        for (name, value) in object {
            fields.entry(name).or_default().push(value.get());
        }
    }
    let merged = fields.into_iter().map(|(name, values)| {
        let is_shared = values.len() > 1 && depth < DEPTH_MAX;
        let together = if is_shared { self::fields(&values, depth + 1) } else { None };
        let newest = || values.last().map(|value| String::from(*value)).unwrap_or_default();
        Some((name, RawValue::from_string(together.unwrap_or_else(newest)).ok()?))
    });
    serde_json::to_string(&merged.collect::<Option<BTreeMap<_, _>>>()?).ok()
}

fn extreme(values: &[&str], smallest: bool) -> Option<String> {
    // Reject "nan" and "infinity", which the float parser would accept.
    let is_letter = |byte: u8| byte.is_ascii_alphabetic() && !byte.eq_ignore_ascii_case(&b'e');
    let is_word = |value: &&str| value.bytes().any(is_letter);
    if values.iter().any(is_word) {
        return None;
    }
    // Try integers first: floats cannot tell adjacent 17-digit numbers apart.
    extreme_by(values, smallest, i128::cmp).or_else(|| extreme_by(values, smallest, f64::total_cmp))
}

fn extreme_by<T: FromStr>(
    values: &[&str],
    smallest: bool,
    order: fn(&T, &T) -> Ordering,
) -> Option<String> {
    let numbers = values.iter().map(|value| Some((value.trim().parse().ok()?, *value)));
    let numbers = numbers.collect::<Option<Vec<(T, &str)>>>()?.into_iter();
    let order = |one: &(T, &str), other: &(T, &str)| order(&one.0, &other.0);
    let found = if smallest { numbers.min_by(order) } else { numbers.max_by(order) };
    found.map(|(_, value)| String::from(value))
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, btree_set, vec};
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::causality::{Actor, Dot};
    use crate::time::Hlc;

    #[test]
    fn each_rule_brings_together_what_it_is_for_and_leaves_the_rest_alone() {
        let union = merged(Merge::Union, &[r#"["bread","milk"]"#, r#"["milk", "tea"]"#]);
        assert_eq!(union.as_deref(), Some(r#"["bread","milk","tea"]"#));
        let newer = r#"{"name":"Ann","at":{"home":1,"work":2}}"#;
        let json = merged(Merge::Json, &[r#"{"age":3,"name":"Anna","at":{"work":9}}"#, newer]);
        assert_eq!(json.as_deref(), Some(r#"{"age":3,"at":{"home":1,"work":2},"name":"Ann"}"#));
        assert_eq!(merged(Merge::Max, &["9", "10", "-1"]).as_deref(), Some("10"));
        assert_eq!(merged(Merge::Min, &["0.5", " 2", "1e-1"]).as_deref(), Some("1e-1"));
        for (merge, other) in [
            (Merge::Union, r#"{"a":1}"#),
            (Merge::Json, "[1]"),
            (Merge::Max, "NaN"),
            (Merge::Min, "milk"),
        ] {
            assert_eq!(merged(merge, &["[]", other]), None, "{merge:?}");
            assert_eq!(merged(merge, &["{}", other]), None, "{merge:?}");
        }
    }

    #[test]
    fn a_value_without_siblings_is_shown_as_it_was_written() {
        let entry = |seq, value: &'static str| {
            let dot = Dot { actor: Actor(1), seq };
            Entry::register(dot, Hlc(seq), value.into())
        };
        let (value, rule) = (r#"[ "milk", "milk" ]"#, Some(Merge::Union));
        assert_eq!(siblings(&[entry(1, value)], rule), None);
        assert_eq!(siblings(&[entry(2, "[1]"), entry(1, value)], rule).unwrap(), r#"["milk",1]"#);
    }

    #[test]
    fn long_numbers_lose_no_digit() {
        let (one, next) = ("9007199254740993", "9007199254740992");
        assert_eq!(merged(Merge::Max, &[next, one]).as_deref(), Some(one));
        assert_eq!(merged(Merge::Min, &[one, next]).as_deref(), Some(next));
        let long = "[123456789012345678901234567890]";
        assert_eq!(merged(Merge::Union, &[long, "[]"]).as_deref(), Some(long));
    }

    #[test]
    fn a_value_of_any_depth_is_merged_without_a_deep_stack() {
        let deep = |end: &str| format!("{}{end}{}", "{\"a\":".repeat(50_000), "}".repeat(50_000));
        let (newer, older) = (deep("1"), deep("2"));
        assert!(merged(Merge::Json, &[&older, &newer]) == Some(newer), "the newest lies deep");
    }

    proptest! {
        #[test]
        fn a_union_has_what_any_of_its_lists_has_and_nothing_else(
            lists in vec(btree_set("[a-e]{1,2}", 0..6), 1..5)
        ) {
            let texts: Vec<String> = lists.iter().map(|list| json!(list).to_string()).collect();
            let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
            let shown = merged(Merge::Union, &texts).unwrap();
            let shown: Vec<String> = serde_json::from_str(&shown).unwrap();
            let all: BTreeSet<String> = lists.into_iter().flatten().collect();
            prop_assert_eq!(shown.len(), all.len());
            prop_assert_eq!(shown.into_iter().collect::<BTreeSet<_>>(), all);
        }

        #[test]
        fn merged_objects_have_every_field_with_its_newest_value(
            objects in vec(btree_map("[a-d]", 0..9_u8, 0..4), 1..5)
        ) {
            let texts: Vec<String> = objects.iter().map(|one| json!(one).to_string()).collect();
            let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
            let shown: Value = serde_json::from_str(&merged(Merge::Json, &texts).unwrap()).unwrap();
            let all: BTreeMap<_, _> = objects.into_iter().flatten().collect();
            prop_assert_eq!(shown, json!(all));
        }

        #[test]
        fn extremes_are_those_of_all_numbers(numbers in vec(any::<i64>(), 1..6)) {
            let texts: Vec<String> = numbers.iter().map(i64::to_string).collect();
            let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
            let most = numbers.iter().max().map(i64::to_string);
            prop_assert_eq!(merged(Merge::Max, &texts), most);
            prop_assert_eq!(merged(Merge::Min, &texts), numbers.iter().min().map(i64::to_string));
        }
    }
}
