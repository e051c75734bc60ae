//! Judges a convergent counter, set or hash by what its clients sent and were told, and by nothing
//! but the rules of docs/convergent.md.
//!
//! - X1: a counter counts no increment twice, every acknowledged one once, and no refused one.
//!   A reset removes every increment that it must have seen.
//! - X2: a member or field is there unless a removal may have seen its add, and is gone once a
//!   removal must have seen it. A count is the size of some result that these rules allow.
//!
//! A call *must see* a write that was acknowledged before it began, if both are at `quorum` or both
//! at `local` in one site. The final read must see every acknowledged write.

use std::collections::BTreeSet;

use peerage_core::bounds::Bound;

use super::workload::{Action, Shown, Subject};
use crate::clients::resp::replies::Reply;
use crate::trace::excuses::Cause;

const EXACT: &str = "X1 a convergent counter is exact";
const MEMBERS: &str = "X2 a convergent set or hash has the right members";

/// The level of a call, and at `local` its site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    One,
    Sloppy,
    Quorum,
    Local(usize),
    /// All replicas of the healed cluster.
    Final,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// With the time of the reply.
    Done(u64),
    Refused,
    Unknown,
}

#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) action: Action,
    pub(super) scope: Scope,
    began_us: u64,
    pub(super) fate: Fate,
    /// What it returned, if it is a read.
    pub(super) shown: Shown,
    count: Option<usize>,
}

/// The calls on one key.
#[derive(Debug)]
pub(super) struct History {
    subject: Subject,
    pub(super) calls: Vec<Call>,
    /// A reply that nothing explains.
    nonsense: Option<String>,
    /// The indexes of the deletes whose totals a counter may have forgotten.
    outrun: Vec<usize>,
}

impl Scope {
    pub(super) fn level(self, sloppy: &'static str) -> &'static str {
        match self {
            Self::One => "one",
            Self::Sloppy => sloppy,
            Self::Quorum => "quorum",
            Self::Local(_) => "local",
            Self::Final => "all",
        }
    }

    /// Whether its reads meet its writes.
    pub(super) fn is_strong(self) -> bool {
        matches!(self, Self::Quorum | Self::Local(_))
    }
}

impl Call {
    fn must_see(&self, earlier: &Self) -> bool {
        matches!(earlier.fate, Fate::Done(at_us) if at_us <= self.began_us)
            && (self.scope == Scope::Final || self.scope.is_strong() && self.scope == earlier.scope)
    }

    fn may_see(&self, other: &Self) -> bool {
        let has_ended = matches!(self.fate, Fate::Done(at_us) if at_us < other.began_us);
        other.fate != Fate::Refused && !has_ended
    }

    fn adds(&self, name: u64) -> bool {
        matches!(&self.action, Action::Add(names) if names.contains(&name))
    }

    fn removes(&self, name: u64) -> bool {
        self.action == Action::Remove(name) || self.action == Action::Clear
    }
}

impl History {
    pub(super) fn new(subject: Subject) -> Self {
        Self { subject, calls: Vec::new(), nonsense: None, outrun: Vec::new() }
    }

    /// Adds a call, and returns its index.
    pub(super) fn begin(&mut self, action: Action, scope: Scope, began_us: u64) -> usize {
        self.calls.push(Call {
            action,
            scope,
            began_us,
            fate: Fate::Unknown,
            shown: Shown::new(),
            count: None,
        });
        self.calls.len() - 1
    }

    /// Takes the reply to one attempt, or none if it was lost. Returns the fate of that attempt.
    pub(super) fn on_reply(
        &mut self,
        index: usize,
        reply: Option<&Reply>,
        is_retry: bool,
        now_us: u64,
    ) -> Fate {
        let call = &mut self.calls[index];
        let (fate, makes_sense) = match reply {
            None => (Fate::Unknown, true),
            Some(Reply::Error(line)) if line.starts_with("UNKNOWN") => (Fate::Unknown, true),
            Some(Reply::Error(line)) => {
                let defects = ["WRONGTYPE", "integer", "overflow", "not supported"];
                (Fate::Refused, !defects.iter().any(|defect| line.contains(defect)))
            }
            Some(reply) if call.action == Action::Read => {
                let shown = self.subject.shown(index, reply);
                (Fate::Done(now_us), shown.map(|shown| call.shown = shown).is_some())
            }
            Some(reply) if call.action == Action::Count => {
                call.count = reply.number().and_then(|it| it.try_into().ok());
                (Fate::Done(now_us), call.count.is_some())
            }
            Some(reply) => {
                (Fate::Done(now_us), !reply.items().iter().any(|it| matches!(it, Reply::Error(_))))
            }
        };
        // The refusal of a retry says nothing about the earlier attempts.
        if call.fate == Fate::Unknown && !(is_retry && fate == Fate::Refused) {
            call.fate = fate;
        }
        if !makes_sense {
            self.nonsense = Some(format!("{call:?} got {reply:?}"));
        }
        fate
    }

    /// The delete of a large hash may leave a field's increments in force if more of them are
    /// concurrent with it than the field keeps totals. Allows that if it explains a violation.
    pub(super) fn excuse_forgotten_totals(&mut self) -> Option<Cause> {
        if !self.subject.is_field_counter() || self.check(&[]).is_ok() {
            return None;
        }
        let is_outrun = |&index: &usize| {
            let delete = &self.calls[index];
            let adds = self.calls.iter().filter(|it| matches!(it.action, Action::Add(_)));
            let concurrent = adds.filter(|add| {
                add.fate != Fate::Refused && !add.must_see(delete) && !delete.must_see(add)
            });
            self.subject.command(&delete.action, index).starts_with("DEL")
                && concurrent.count() > Bound::CounterTotals.count()
        };
        self.outrun = (0..self.calls.len()).filter(is_outrun).collect();
        if self.check(&[]).is_err() {
            self.outrun.clear();
        }
        let period_us = self.calls[*self.outrun.first()?].began_us..=self.calls.last()?.began_us;
        Some(Cause::new("a small `counter_totals`", period_us))
    }

    /// Checks every read. If a fault has destroyed the last copy of an event of the key, earlier
    /// writes may be missing, but still none may be invented or counted twice.
    pub(super) fn check(&self, losses: &[Cause]) -> Result<(), (&'static str, String)> {
        let invariant = if self.subject.is_counter() { EXACT } else { MEMBERS };
        if let Some(text) = &self.nonsense {
            return Err((invariant, text.clone()));
        }
        let added = self.calls.iter().flat_map(|call| match &call.action {
            Action::Add(names) => &names[..],
            Action::Read | Action::Count | Action::Remove(_) | Action::Clear => &[],
        });
        for read in self.reads() {
            for &name in added.clone().chain(read.shown.keys()) {
                let Some(problem) = self.problem(read, name, losses) else { continue };
                let writes = self.calls.iter().filter(|it| it.adds(name) || it.removes(name));
                let writes: Vec<&Call> = writes.collect();
                return Err((invariant, format!("{name} {problem} in {read:?}; see {writes:?}")));
            }
        }
        let names: BTreeSet<u64> = added.copied().collect();
        for (call, count) in self.calls.iter().filter_map(|call| Some((call, call.count?))) {
            let allows = |name: u64, shown: Shown| {
                self.problem(&Call { shown, ..call.clone() }, name, losses).is_none()
            };
            let least = names.iter().filter(|&&name| !allows(name, Shown::new())).count();
            let most = names.iter().filter(|&&name| allows(name, [(name, None)].into())).count();
            if !(least..=most).contains(&count) {
                let calls = &self.calls;
                return Err((
                    invariant,
                    format!("{call:?} is not {least} to {most}; see {calls:?}"),
                ));
            }
        }
        Ok(())
    }

    /// What is wrong with one name in the result of a read.
    fn problem(&self, read: &Call, name: u64, losses: &[Cause]) -> Option<&'static str> {
        let may_be_lost = |add: &Call| {
            let has_ended = |at_us| matches!(read.fate, Fate::Done(done_us) if done_us < at_us);
            losses.iter().any(|loss| add.began_us <= loss.from_us && !has_ended(loss.from_us))
        };
        if !read.shown.contains_key(&name) {
            let mut removals = self.calls.iter().filter(|it| it.removes(name) && read.may_see(it));
            // The newest add is the hardest to remove.
            let add = self.calls.iter().rfind(|it| it.adds(name) && read.must_see(it))?;
            let is_kept = !removals.any(|removal| removal.may_see(add));
            return (is_kept && !may_be_lost(add)).then_some("is missing");
        }
        let sources = self.sources(read, name);
        if sources.is_empty() {
            Some("was never written, or was refused")
        } else if self.subject.is_counter() && read.shown[&name] != Some(1) {
            Some("is counted more than once")
        } else {
            let is_gone = sources.iter().all(|&add| self.is_removed(read, name, add));
            (is_gone && !may_be_lost(&self.calls[sources[0]])).then_some("has come back")
        }
    }

    /// The indexes of the adds that a name which a read shows may come from.
    fn sources(&self, read: &Call, name: u64) -> Vec<usize> {
        let Some(&detail) = read.shown.get(&name) else { return Vec::new() };
        let writer = detail.filter(|_| !self.subject.is_counter());
        let is_source = |&index: &usize| {
            let add = &self.calls[index];
            add.adds(name) && read.may_see(add) && writer.is_none_or(|it| it == index as u64)
        };
        (0..self.calls.len()).filter(is_source).collect()
    }

    /// Whether a read must see a write that must have removed the name of this add.
    fn is_removed(&self, read: &Call, name: u64, index: usize) -> bool {
        let (add, is_counter) = (&self.calls[index], self.subject.is_counter());
        let is_field = !is_counter && read.shown[&name].is_some();
        let replaces = |call: &&Call| call.removes(name) || is_field && call.adds(name);
        self.calls.iter().filter(replaces).filter(|it| read.must_see(it)).any(|removal| {
            if is_counter {
                let is_outrun =
                    self.outrun.iter().any(|&it| self.calls[it].began_us == removal.began_us);
                return removal.must_see(add) && !is_outrun;
            }
            let has_shown = |it: &Call| removal.must_see(it) && self.sources(it, name) == [index];
            removal.must_see(add) || self.reads().any(has_shown)
        })
    }

    fn reads(&self) -> impl Iterator<Item = &Call> {
        let is_result = |it: &&Call| it.action == Action::Read && matches!(it.fate, Fate::Done(_));
        self.calls.iter().filter(is_result)
    }
}
