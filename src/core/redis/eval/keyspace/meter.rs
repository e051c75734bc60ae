//! The meter that bounds the work of a transaction.

use std::cell::Cell;
use std::rc::Rc;

use crate::api::Fault;
use crate::limits::TRANSACTION_STEPS_MAX;
use crate::redis::aborted;

/// Bytes that can be copied in the time of one step.
const STEP_BYTES: usize = 64;
/// The steps for visiting one member of a collection.
const MEMBER_STEPS: u64 = 4;

/// Counts the work of a transaction in steps. A step takes about as long as one Lua instruction.
/// Clones share the count.
#[derive(Clone, Debug, Default)]
pub(crate) struct Meter {
    steps: Rc<Cell<u64>>,
    /// Work is divided by 2 to this power before it counts.
    discount_bits: u32,
}

impl Meter {
    /// Makes this meter and its later clones count a quarter of their work, or all of it again.
    pub(super) fn set_discount(&mut self, has_discount: bool) {
        self.discount_bits = if has_discount { 2 } else { 0 };
    }

    pub(in crate::redis::eval) fn set(&self, steps: u64) {
        self.steps.set(steps);
    }

    pub(crate) fn steps(&self) -> u64 {
        self.steps.get()
    }

    /// Counts work, and fails once there has been too much.
    #[inline]
    pub(crate) fn spend(&self, steps: u64) -> Result<(), Fault> {
        let total = self.steps.get().saturating_add(steps >> self.discount_bits);
        self.steps.set(total);
        if total > TRANSACTION_STEPS_MAX { Err(Self::exhausted()) } else { Ok(()) }
    }

    /// Runs `work` with at most `steps` left. Returns `None` if it has needed more.
    pub(in crate::redis::eval) fn within<T>(
        &self,
        steps: u64,
        work: impl FnOnce() -> T,
    ) -> Option<T> {
        let withheld = TRANSACTION_STEPS_MAX.saturating_sub(self.steps() + steps);
        self.set(self.steps() + withheld);
        let (result, total) = (work(), self.steps());
        self.set(total.min(TRANSACTION_STEPS_MAX).saturating_sub(withheld));
        (total <= TRANSACTION_STEPS_MAX).then_some(result)
    }

    /// Takes some work back, unless there has been too much already.
    pub(in crate::redis::eval) fn refund(&self, steps: u64) {
        if self.steps() <= TRANSACTION_STEPS_MAX {
            self.set(self.steps().saturating_sub(steps));
        }
    }

    #[cold]
    fn exhausted() -> Fault {
        aborted(format!(
            "the script or transaction ran for more than {TRANSACTION_STEPS_MAX} instructions"
        ))
    }

    /// Counts the copying of so many bytes.
    pub(in crate::redis) fn spend_on(&self, bytes: usize) -> Result<(), Fault> {
        self.spend((bytes / STEP_BYTES) as u64)
    }

    /// Fails if a pass over so many members would be too much work.
    pub(in crate::redis::eval) fn afford(&self, members: usize) -> Result<(), Fault> {
        let fits = MEMBER_STEPS.saturating_mul(members as u64) <= TRANSACTION_STEPS_MAX;
        if fits { Ok(()) } else { self.visit(members) }
    }

    /// Counts a pass over so many members.
    pub(in crate::redis) fn visit(&self, members: usize) -> Result<(), Fault> {
        self.spend(MEMBER_STEPS.saturating_mul(members as u64))
    }
}
