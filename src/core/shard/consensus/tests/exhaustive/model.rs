//! One register, and the search for an order of a history's writes on it.

/// What a read shows now, and what it would show once every TTL has run out.
pub(super) type Shown = [Option<u64>; 2];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Write {
    Set,
    SetWithTtl,
    Batch,
    Increment,
    Delete,
    /// The delete of a flush that spares nothing.
    Flush,
    SetIfAbsent,
    Swap,
    Expire,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) write: Write,
    pub(super) value: u64,
    /// The step in which it began.
    pub(super) began: usize,
    /// The step of its reply, and the number in that; `None` if the outcome is unknown.
    pub(super) reply: Option<(usize, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) before: Shown,
    pub(super) calls: Vec<Call>,
    /// What happened in each step, and what each majority that answers showed after it.
    pub(super) steps: Vec<(String, Vec<Shown>)>,
}

impl Write {
    pub(super) fn is_plain(self) -> bool {
        matches!(self, Self::Set | Self::SetWithTtl | Self::Batch)
    }

    /// The register after this write, and the number in its reply.
    pub(super) fn apply(self, value: u64, register @ [now, later]: Shown) -> (Shown, u64) {
        let (stored, old) = ([Some(value); 2], now.unwrap_or(0));
        match self {
            Self::Set | Self::Batch => (stored, 0),
            Self::SetWithTtl => ([Some(value), None], 0),
            Self::Increment => ([Some(old + 1), (now == later).then_some(old + 1)], old + 1),
            Self::Delete => ([None; 2], old),
            Self::Flush => ([None; 2], 0),
            Self::SetIfAbsent if now.is_none() => (stored, 1),
            Self::SetIfAbsent => (register, 0),
            Self::Swap => (stored, old),
            Self::Expire => ([now, None], now.is_some().into()),
        }
    }
}

impl History {
    pub(super) fn has_serial_order(&self) -> bool {
        self.goes_on(0, 0, self.before)
    }

    /// Whether an order that begins with the calls in the bits of `placed` explains the rest.
    fn goes_on(&self, step: usize, placed: u8, register: Shown) -> bool {
        let Some((_, reads)) = self.steps.get(step) else { return true };
        let open = || {
            let calls = self.calls.iter().enumerate();
            calls.filter(|(index, call)| placed & (1 << index) == 0 && call.began <= step)
        };
        // A read may show a plain write that is in flight, although another majority lacks it.
        let is_early = |shown: Shown| {
            let mut plain = open().filter(|(_, call)| call.write.is_plain());
            plain.any(|(_, call)| call.write.apply(call.value, register).0 == shown)
        };
        let may_end_step = open().all(|(_, call)| call.reply.is_none_or(|(ended, _)| ended > step))
            && reads.iter().all(|&shown| shown == register || is_early(shown));
        may_end_step && self.goes_on(step + 1, placed, register)
            || open().any(|(index, call)| {
                let (after, result) = call.write.apply(call.value, register);
                call.reply.is_none_or(|(_, told)| told == result)
                    && self.goes_on(step, placed | (1 << index), after)
            })
    }
}
