//! A fault that waits for a coverage point, with its fields in scenario files.

use super::Part;

/// The name of each of [`Blow::ALL`].
pub(super) const BLOWS: &[&str] = &["crash", "power_loss", "pause", "cut"];

/// A fault that hits a node when that next reaches a coverage point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aim {
    pub(crate) point: &'static str,
    pub(crate) blow: Blow,
    /// The time until the node restarts, resumes or is reconnected.
    pub(crate) span_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blow {
    Crash,
    PowerLoss,
    Pause,
    /// A network partition between the node and all others.
    Cut,
}

impl Blow {
    pub(crate) const ALL: [Self; 4] = [Self::Crash, Self::PowerLoss, Self::Pause, Self::Cut];

    fn name(self) -> &'static str {
        BLOWS[self as usize]
    }
}

impl Aim {
    pub(super) fn parts(self) -> Vec<Part> {
        vec![Part::Word(self.point), Part::Word(self.blow.name()), Part::Time(self.span_us)]
    }

    pub(super) fn of_parts(parts: &[Part]) -> Option<Self> {
        let &[Part::Word(point), Part::Word(how), Part::Time(span_us)] = parts else { return None };
        let blow = Blow::ALL.into_iter().find(|blow| blow.name() == how)?;
        Some(Self { point, blow, span_us })
    }
}
