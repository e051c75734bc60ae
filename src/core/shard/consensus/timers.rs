//! Timers that many logs or requests share.
//!
//! Nearly every timeout is cancelled or postponed before it is due. So an [`Alarm`] joins a timer
//! that fires a little early, and stays there. When the timer fires, an alarm that is not due yet
//! moves to a later one. No alarm rings early or late.

use std::collections::VecDeque;

use crate::time::Mono;

/// How much earlier a timer may fire than an alarm that joins it, in microseconds.
const SHARING_US: u64 = 32_000;

/// The ids of the alarms to look at, sorted by time. Sharing keeps the timers few.
#[derive(Debug, Default)]
pub(super) struct Timers<Id>(VecDeque<(Mono, Vec<Id>)>);

/// When one log or request wants to run.
#[derive(Debug, Default)]
pub(super) struct Alarm {
    due: Option<Mono>,
    /// The timer that the alarm has joined, which is not later than `due`.
    timer: Option<Mono>,
    /// Whether the alarm found other alarms on that timer.
    is_shared: bool,
}

impl<Id: PartialEq> Timers<Id> {
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.0.front().map(|(at, _)| *at)
    }

    /// Sets an alarm, and with `None` cancels it.
    #[inline(always)]
    pub(super) fn set(&mut self, id: Id, alarm: &mut Alarm, due: Option<Mono>, now: Mono) {
        let was_set = std::mem::replace(&mut alarm.due, due).is_some();
        if let Some(due) = due.filter(|&due| alarm.timer.is_none_or(|timer| due < timer)) {
            let (timer, is_shared) = self.join(id, due, now);
            (alarm.timer, alarm.is_shared) = (Some(timer), is_shared);
        } else if was_set
            && due.is_none()
            && !alarm.is_shared
            && let Some(timer) = alarm.timer
            && let Ok(place) = self.0.binary_search_by_key(&timer, |(at, _)| *at)
            && self.0[place].1 == [id]
        {
            // Nothing shares the timer, which would wake an idle shard for nothing.
            self.0.remove(place);
            alarm.timer = None;
        }
    }

    /// Takes the ids of a timer that has fired. Pass those that still exist to [`Self::rings`].
    pub(super) fn take_fired(&mut self, now: Mono) -> Option<Vec<Id>> {
        self.0.pop_front_if(|(at, _)| *at <= now).map(|(_, ids)| ids)
    }

    /// Returns whether an alarm is due, and then cancels it.
    pub(super) fn rings(&mut self, id: Id, alarm: &mut Alarm, now: Mono) -> bool {
        alarm.timer.take_if(|timer| *timer <= now);
        let is_due = alarm.due.take_if(|due| *due <= now).is_some();
        let later = alarm.due;
        self.set(id, alarm, later, now);
        is_due
    }

    /// Drops all timers. No alarm may exist any more.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns the timer, and whether it has other alarms.
    #[inline(never)]
    fn join(&mut self, id: Id, due: Mono, now: Mono) -> (Mono, bool) {
        // An alarm that is nearly due gets its exact time, or it would move again and again.
        let earliest = Mono(due.0.saturating_sub(SHARING_US));
        let place = self.0.partition_point(|(at, _)| *at <= due);
        if let Some((at, ids)) = place.checked_sub(1).and_then(|last| self.0.get_mut(last))
            && (*at == due || earliest > now && *at >= earliest)
        {
            ids.push(id);
            return (*at, true);
        }
        self.0.insert(place, (due, vec![id]));
        (due, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_share_a_timer_and_ring_once_at_their_own_times() {
        let (mut timers, mut alarms) = (Timers::default(), <[Alarm; 5]>::default());
        let mut set = |timers: &mut Timers<usize>, id: usize, ms: Option<u64>| {
            timers.set(id, &mut alarms[id], ms.map(|ms| Mono(0).plus_ms(ms)), Mono(0));
        };
        for (id, ms) in (50..55).enumerate() {
            set(&mut timers, id, Some(ms));
        }
        set(&mut timers, 1, None);
        set(&mut timers, 2, Some(700));
        assert_eq!(timers.0.len(), 1);
        set(&mut timers, 3, Some(2));
        let mut rung = Vec::new();
        while let Some(now) = timers.deadline() {
            for id in timers.take_fired(now).unwrap() {
                rung.extend(timers.rings(id, &mut alarms[id], now).then_some((id, now.0 / 1_000)));
            }
        }
        assert_eq!(rung, [(3, 2), (0, 50), (4, 54), (2, 700)]);
    }
}
