//! Short names for dots: `n2.17` is event 17 of the second node, `n2b.3` is event 3 of that node's
//! second incarnation that minted anything, and so on.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::causality::{Actor, Dot};
use peerage_core::ordering::OrderBy;

use crate::scenario::Place;
use crate::trace::payload::Facts;
use crate::trace::{Lane, TraceEvent};

/// Short names of actors.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    actors: BTreeMap<Actor, String>,
    /// Every minted dot with its name in logs, longest first.
    dots: Vec<(String, Dot)>,
}

impl Names {
    /// Names every actor that minted a dot in these events.
    pub(super) fn of(events: &[TraceEvent]) -> Self {
        let mut minted: BTreeMap<Place, Vec<Actor>> = BTreeMap::new();
        let mut dots = BTreeSet::new();
        for event in events {
            if let (Lane::Node(place), Facts::Put { minted: Some(dot), .. }) =
                (event.lane, &event.facts)
            {
                dots.insert(*dot);
                let actors = minted.entry(place).or_default();
                if !actors.contains(&dot.actor) {
                    actors.push(dot.actor);
                }
            }
        }
        let mut names = Self::default();
        for (place, actors) in minted {
            for (index, actor) in actors.into_iter().enumerate() {
                let letter = if index == 0 { String::new() } else { letters(index) };
                names.actors.insert(actor, format!("n{}{letter}", place + 1));
            }
        }
        names.dots = dots.into_iter().map(|dot| (dot.to_string(), dot)).collect();
        // Match longer names first, because one name may be a prefix of another.
        names.dots.order_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        names
    }

    /// The short name of a dot.
    pub(super) fn dot(&self, dot: Dot) -> String {
        let known = self.actors.get(&dot.actor);
        known.map_or_else(|| dot.to_string(), |actor| format!("{actor}.{}", dot.seq))
    }

    /// Replaces the dots in a text by their short names.
    pub(super) fn rename(&self, text: &str) -> String {
        self.dots
            .iter()
            .filter(|(name, _)| text.contains(name.as_str()))
            .fold(text.to_owned(), |text, (name, dot)| text.replace(name, &self.dot(*dot)))
    }

    /// The dots that a text mentions.
    pub(super) fn named_in(&self, text: &str) -> BTreeSet<Dot> {
        let mut left = text.to_owned();
        let mut found = BTreeSet::new();
        for (name, dot) in &self.dots {
            if left.contains(name.as_str()) {
                left = left.replace(name, "");
                found.insert(*dot);
            }
        }
        found
    }
}

/// `b` for the second incarnation, `z` for the 26th, then a number.
fn letters(index: usize) -> String {
    let letter = u8::try_from(index).ok().and_then(|index| b'a'.checked_add(index));
    match letter {
        Some(letter @ b'a'..=b'z') => char::from(letter).to_string(),
        Some(_) | None => format!("_{}", index + 1),
    }
}
