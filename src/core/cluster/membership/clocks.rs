//! Compares this node's wall clock with those of the other members.
//!
//! Every two seconds a node asks its peers for their time, and dates each answer at the middle of
//! the round trip, as in Cristian's algorithm. It keeps a clock as its *origin*: wall-clock time
//! minus local monotonic time. An origin does not depend on the local wall clock, so a jump of that
//! clock is judged at once, against what the others reported before.
//!
//! Cluster time is the median of the clocks ([`MedianClock`]). A member that is down or cut off
//! still counts with its last reading, so that its absence does not hand the median to a wrong
//! clock.
//!
//! A node is *suspect* if a majority of the members agree with one another and all differ from it
//! by more than [`CLOCK_SKEW_MS_MAX`]. The shards are given the range of origins that are not
//! suspect, and check their own reading of the clock against it at every step.

use std::collections::BTreeMap;

use super::round_trips::{RoundTrips, Samples};
use super::slowness::Slowness;
use crate::causality::NodeId;
use crate::cluster::{Context, Message, Severity};
use crate::limits::{CLOCK_SKEW_MS_MAX, CLOCK_WARNING_MS};
use crate::ordering::{CollectMap, OrderBy};
use crate::time::{ClockCheck, ClockRange, MedianClock, Mono, Now};

/// Time between two questions to a member, in milliseconds.
const INTERVAL_MS: u64 = 2_000;
/// Time between two rounds of questions and verdicts, in milliseconds.
const ROUND_MS: u64 = 250;
/// Most members that one round asks, unless an interval would then be too short to ask them all.
const REQUESTS_MAX: u64 = 25;
/// Age at which a reading no longer counts, in milliseconds. It is also how long a node that has
/// just started waits for a verdict.
const READING_MS_MAX: u64 = 30_000;
/// The shards are told of a change of the range once it exceeds this many milliseconds.
const CHANGE_MS_MIN: u64 = 1_000;
/// How far a clock is expected to drift between two readings, in milliseconds.
const DRIFT_MS: i64 = 1;

/// What a node knows about the clocks of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockReport {
    /// Whether a majority of the members contradicts this node's clock.
    pub is_suspect: bool,
    /// How far this node's clock is ahead of the median of all known clocks, in milliseconds.
    pub skew_ms: i64,
    /// How far each member's clock is ahead of this node's, in milliseconds.
    pub(crate) offsets: BTreeMap<NodeId, i64>,
    /// The round-trip times to the members of other sites.
    pub(crate) round_trips: RoundTrips,
    /// Those to the members of this site, in milliseconds.
    near_ms: BTreeMap<NodeId, u64>,
    /// Warnings for the operator.
    pub(crate) notes: Vec<String>,
}

impl ClockReport {
    /// The usual round trip to a reachable member, in milliseconds.
    pub fn latency_ms(&self, node: NodeId) -> Option<u64> {
        self.near_ms.get(&node).copied().or_else(|| self.round_trips.get(node))
    }

    /// Whether a member is slow for this node; or, of this node, whether most members find it slow.
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.round_trips.slow.contains(&node)
    }
}

/// The state of the comparison.
#[derive(Debug)]
pub(crate) struct Clocks {
    started: Mono,
    next_round: Mono,
    peers: BTreeMap<NodeId, Peer>,
    slowness: Slowness,
    /// The check that the shards have, and whether the shell has yet to pass it on.
    check: ClockCheck,
    has_new_check: bool,
    report: ClockReport,
    has_report: bool,
    /// The least origin that the fastest clock in this round's answers can have, in microseconds.
    fastest_us: Option<i64>,
    /// The origin of the slowest clock that the shards know of, in milliseconds.
    slowest_ms: Option<i64>,
    /// The median that the shards know of.
    median: MedianClock,
    /// The clocks of the last round, until the shell has passed them on.
    new_range: Option<ClockRange>,
    /// Changed round-trip times, until the shell has passed them on.
    new_round_trips: Option<RoundTrips>,
}

#[derive(Debug, Default)]
struct Peer {
    /// When the peer was last asked; only the answer to that question counts.
    asked: Option<Mono>,
    has_answered: bool,
    /// The origin of the peer's clock in milliseconds, and the time of that reading.
    reading: Option<(i64, Mono)>,
    /// The least and the greatest origin that its answers allow, in milliseconds.
    bounds: Option<[i64; 2]>,
    round_trip: Samples,
    /// Whether the log has a warning about it that still holds.
    is_off: bool,
}

impl Clocks {
    pub(crate) fn new(now: Mono) -> Self {
        Self {
            started: now,
            next_round: now,
            peers: BTreeMap::new(),
            slowness: Slowness::default(),
            check: ClockCheck::Pending,
            has_new_check: true,
            report: ClockReport::default(),
            has_report: false,
            fastest_us: None,
            slowest_ms: None,
            median: MedianClock::default(),
            new_range: None,
            new_round_trips: None,
        }
    }

    /// Makes the next step run a round, because a link or an answer is new.
    pub(crate) fn hurry(&mut self, now: Mono) {
        self.next_round = now;
    }

    pub(crate) fn on_question(&mut self, from: NodeId, is_slow: bool, now: Mono) {
        self.slowness.on_verdict(from, is_slow, now);
    }

    pub(crate) fn on_answer(&mut self, from: NodeId, asked: Mono, unix_ms: u64, now: Mono) {
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.asked == Some(asked)) else {
            return;
        };
        peer.round_trip.add(now.ms_since(asked));
        if !std::mem::replace(&mut peer.has_answered, true) {
            self.slowness.on_answer(from, now.ms_since(asked));
        }
        let read_us = i64::try_from(unix_ms.saturating_mul(1_000)).unwrap_or(i64::MAX);
        self.fastest_us = self.fastest_us.max(Some(read_us.saturating_sub_unsigned(now.0)));
        // A slow answer says little about when the clock was read.
        if now.ms_since(asked) > INTERVAL_MS {
            return;
        }
        let origin = Now { mono: Mono(asked.0.midpoint(now.0)), unix_ms }.origin_ms();
        let before = peer.reading.replace((origin, now));
        // The clock was read between the question and the answer, and both times are rounded.
        let origin_at = |mono| Now { mono, unix_ms }.origin_ms();
        let bounds = [origin_at(now).saturating_sub(1), origin_at(asked).saturating_add(1)];
        let narrowed = peer.bounds.and_then(|known| narrow(bounds, known));
        peer.bounds = Some(narrowed.unwrap_or(bounds));
        if narrowed.is_none() || before.is_none_or(|(it, _)| it.abs_diff(origin) > CHANGE_MS_MIN) {
            self.hurry(now);
        }
    }

    /// The check for the shards, if it has changed. Pass it on before the view of the same step.
    pub(crate) fn take_check(&mut self) -> Option<ClockCheck> {
        std::mem::take(&mut self.has_new_check).then_some(self.check)
    }

    /// The other members' clocks for the shards, if there are new readings.
    pub(crate) fn take_range(&mut self) -> Option<ClockRange> {
        self.new_range.take()
    }

    /// The round-trip times for the shards, if they have changed.
    pub(crate) fn take_round_trips(&mut self) -> Option<RoundTrips> {
        self.new_round_trips.take()
    }

    /// The report of the last round, if it has not been taken.
    pub(crate) fn take_report(&mut self) -> Option<ClockReport> {
        std::mem::take(&mut self.has_report).then(|| self.report.clone())
    }

    pub(crate) fn deadline(&self, cx: &Context) -> Option<Mono> {
        (cx.member_count() > 1).then_some(self.next_round)
    }

    /// Runs a round if one is due: asks members for their time, and judges this node's clock.
    pub(crate) fn on_tick(&mut self, cx: &mut Context) {
        let now = cx.now.mono;
        let Some(link) = cx.chain.newest() else { return };
        let roles = &link.layout.roles;
        // A node that is left alone has no deadline for another round.
        let is_left_alone = roles.len() == 1 && !self.peers.is_empty();
        if now < self.next_round && !is_left_alone {
            return;
        }
        self.next_round = now.plus_ms(ROUND_MS);
        self.peers.retain(|node, _| roles.contains_key(node));
        let mut requests = 0;
        let most = REQUESTS_MAX.max((roles.len() as u64).div_ceil(INTERVAL_MS / ROUND_MS));
        let others = roles.keys().copied().filter(|&node| node != cx.me && cx.links.reaches(node));
        self.slowness.update(others.clone().filter(|&node| link.layout.same_site(cx.me, node)));
        let is_in_doubt = self.slowness.is_in_doubt() && roles.len() as u64 <= most;
        for node in others {
            let peer = self.peers.entry(node).or_default();
            let interval_ms = if is_in_doubt && peer.has_answered { ROUND_MS } else { INTERVAL_MS };
            if peer.asked.is_none_or(|at| now.ms_since(at) >= interval_ms) && requests < most {
                requests += 1;
                (peer.asked, peer.has_answered) = (Some(now), false);
                let is_slow = self.slowness.is_slow(node);
                cx.out.send_now(node, Message::ClockQuestion { asked: now, is_slow });
            }
        }
        let origins = self.origins(cx);
        let mut sorted: Vec<i64> = origins.values().copied().collect();
        sorted.order_by(Ord::cmp);
        self.update_range(&sorted);
        self.update_check(cx, &sorted);
        self.update_round_trips(cx);
        self.update_report(cx, &origins);
    }

    /// Sends the shards the range of clocks after new answers. It also does so without any if a
    /// member with a slower clock is reachable again, because leaders must backdate from its clock,
    /// and if the median has moved.
    fn update_range(&mut self, origins: &[i64]) {
        let bounds: Vec<_> = self.peers.values().filter_map(|peer| peer.bounds).collect();
        let (slowest_ms, median) = (origins.first().copied(), MedianClock::of(&bounds));
        let is_slower = |ms: i64| {
            self.slowest_ms.is_none_or(|told| ms.saturating_add_unsigned(CHANGE_MS_MIN) < told)
        };
        let unanswered = slowest_ms.is_some_and(is_slower).then_some(i64::MIN);
        let fastest_us = self.fastest_us.take().or(unanswered);
        if fastest_us.is_some() {
            self.slowest_ms = slowest_ms;
        } else if median == self.median {
            return;
        }
        self.median = median;
        let fastest_us = fastest_us.unwrap_or(i64::MIN);
        self.new_range = Some(ClockRange { fastest_us, slowest_ms: self.slowest_ms, median });
    }

    fn update_round_trips(&mut self, cx: &mut Context) {
        let Some(layout) = cx.chain.layout() else { return };
        let is_far = |node| !layout.same_site(cx.me, node) && cx.links.reaches(node);
        let far = self.peers.iter().filter(|(node, _)| is_far(**node));
        let mut round_trips: RoundTrips =
            far.map(|(&node, peer)| (node, peer.round_trip.estimate_ms())).collect();
        round_trips.slow = self.slowness.members(cx.me, cx.now.mono);
        if round_trips != *cx.links.round_trips() {
            self.new_round_trips = Some(round_trips.clone());
            cx.links.set_round_trips(round_trips);
        }
    }

    /// The origins of the clocks that count. Suspicion outlasts a network partition, so a suspect
    /// node also counts old readings.
    fn origins(&self, cx: &Context) -> BTreeMap<NodeId, i64> {
        let counts = |node: NodeId, at: Mono| {
            self.report.is_suspect
                || cx.links.reaches(node) && cx.now.mono.ms_since(at) <= READING_MS_MAX
        };
        let readings = self.peers.iter().filter_map(|(&node, peer)| Some((node, peer.reading?)));
        readings
            .filter(|&(node, (_, at))| counts(node, at))
            .map(|(node, reading)| (node, reading.0))
            .collect_map()
    }

    fn update_check(&mut self, cx: &Context, origins: &[i64]) {
        let (members, own) = (cx.member_count(), cx.now.origin_ms());
        let majority = members / 2 + 1;
        // With two members neither can be suspect, but purges must wait for the peer's clock.
        let is_alone = self.peers.values().all(|peer| peer.reading.is_none());
        let may_be_judged = (members > majority || is_alone)
            && agreeing(origins, own) < majority
            && cx.now.mono.ms_since(self.started) < READING_MS_MAX;
        let unjudged = if may_be_judged { ClockCheck::Pending } else { ClockCheck::Unjudged };
        let check = verdict(origins, own, members).unwrap_or(unjudged);
        let is_same = match (self.check, check) {
            (ClockCheck::Between(old_low, old_high), ClockCheck::Between(low, high)) => {
                old_low.abs_diff(low).max(old_high.abs_diff(high)) <= CHANGE_MS_MIN
            }
            (old, new) => old == new,
        };
        if !is_same {
            (self.check, self.has_new_check) = (check, true);
        }
    }

    /// Updates the report, and logs what has changed.
    fn update_report(&mut self, cx: &mut Context, origins: &BTreeMap<NodeId, i64>) {
        let Some(link) = cx.chain.newest() else { return };
        let own = cx.now.origin_ms();
        let offsets: BTreeMap<NodeId, i64> =
            origins.iter().map(|(&node, origin)| (node, origin.saturating_sub(own))).collect_map();
        let mut all: Vec<i64> = offsets.values().copied().chain([0]).collect();
        all.order_by(Ord::cmp);
        let skew_ms = all[all.len() / 2].midpoint(all[(all.len() - 1) / 2]).saturating_neg();
        let is_suspect = self.check.is_suspect(cx.now);
        let mut notes = Vec::new();
        if is_suspect {
            notes.push(format!(
                "this node's clock is {} the majority's; until it is corrected, the node purges \
                 nothing and leaves writes with a TTL to other replicas",
                distance(skew_ms)
            ));
        }
        match (self.report.is_suspect, notes.first()) {
            (false, Some(note)) => cx.out.warn(note.clone()),
            (true, None) => cx.out.info("the clock is trusted again"),
            (false, None) | (true, Some(_)) => {}
        }
        for (node, &offset) in offsets.iter().filter(|_| !is_suspect) {
            let peer = self.peers.get_mut(node).expect("an offset comes from a peer");
            let name = &link.layout.roles[node].name;
            // A lower threshold for ending a warning keeps it from flapping.
            let limit_ms = if peer.is_off { CLOCK_WARNING_MS / 2 } else { CLOCK_WARNING_MS };
            let was_off = std::mem::replace(&mut peer.is_off, offset.unsigned_abs() > limit_ms);
            if peer.is_off {
                let note = format!("the clock of {name} is {} this node's", distance(offset));
                cx.out.notices.extend((!was_off).then(|| (Severity::Warning, note.clone())));
                notes.push(note);
            } else if was_off {
                cx.out.info(format!("the clock of {name} agrees again"));
            }
        }
        self.report = ClockReport {
            is_suspect,
            skew_ms,
            offsets,
            round_trips: cx.links.round_trips().clone(),
            near_ms: self.slowness.latencies().collect_map(),
            notes,
        };
        self.has_report = true;
    }
}

/// What new bounds of an origin and the `known` ones both allow, so that a slow answer loses no
/// precision. `None` if the clock has jumped.
fn narrow([low, high]: [i64; 2], known: [i64; 2]) -> Option<[i64; 2]> {
    let low = low.max(known[0].saturating_sub(DRIFT_MS));
    let high = high.min(known[1].saturating_add(DRIFT_MS));
    (low <= high).then_some([low, high])
}

/// The number of clocks that agree with the local one, including itself.
fn agreeing(origins: &[i64], own: i64) -> usize {
    1 + origins.iter().filter(|origin| origin.abs_diff(own) <= CLOCK_SKEW_MS_MAX).count()
}

/// What a majority says of the local clock. Only other members can contradict it, but it counts
/// towards the majority that confirms it.
fn verdict(origins: &[i64], own: i64, members: usize) -> Option<ClockCheck> {
    let majority = members / 2 + 1;
    let is_confirmed = members > majority && agreeing(origins, own) >= majority;
    trusted_range(origins, majority).or(is_confirmed.then(|| between(own, own)))
}

/// The origins that no agreeing majority contradicts; `None` if there is no such majority.
/// `origins` are those of the other members, sorted.
fn trusted_range(origins: &[i64], majority: usize) -> Option<ClockCheck> {
    let groups = origins.windows(majority).map(|group| (group[0], group[majority - 1]));
    let agreeing = groups.filter(|(first, last)| first.abs_diff(*last) <= CLOCK_SKEW_MS_MAX);
    let (low, high) = agreeing.reduce(|one, other| (one.0.max(other.0), one.1.min(other.1)))?;
    Some(between(low, high))
}

/// Trusts the clocks that are near a range of origins.
fn between(low: i64, high: i64) -> ClockCheck {
    ClockCheck::Between(
        low.saturating_sub_unsigned(CLOCK_SKEW_MS_MAX),
        high.saturating_add_unsigned(CLOCK_SKEW_MS_MAX),
    )
}

/// An offset in words, such as "90 s ahead of".
fn distance(offset_ms: i64) -> String {
    let seconds = offset_ms.unsigned_abs().saturating_add(500) / 1_000;
    format!("{seconds} s {}", if offset_ms < 0 { "behind" } else { "ahead of" })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rule, by trying every subset of the other members.
    fn is_contradicted(own: i64, others: &[i64], majority: usize) -> bool {
        (0..1_u32 << others.len()).any(|subset| {
            let group = others.iter().enumerate().filter(|(index, _)| subset >> index & 1 == 1);
            let group: Vec<i64> = group.map(|(_, &origin)| origin).collect();
            let is_near = |one: i64, other: i64| one.abs_diff(other) <= CLOCK_SKEW_MS_MAX;
            group.len() >= majority
                && group.iter().all(|&one| group.iter().all(|&other| is_near(one, other)))
                && !group.iter().any(|&one| is_near(one, own))
        })
    }

    #[test]
    fn a_node_is_suspect_exactly_if_an_agreeing_majority_contradicts_it() {
        const OWN: i64 = 1_000_000;
        let offsets = [-120_000, -50_001, -50_000, 0, 30_000, 50_001, 80_000, 100_002];
        let now = Now { mono: Mono(0), unix_ms: OWN.unsigned_abs() };
        for (members, answers) in [(2, 1), (3, 1), (3, 2), (4, 3), (5, 3), (5, 4)] {
            for number in 0..offsets.len().pow(answers) {
                let pick = |place| OWN + offsets[number / offsets.len().pow(place) % offsets.len()];
                let mut others: Vec<i64> = (0..answers).map(pick).collect();
                others.order_by(Ord::cmp);
                let majority = members / 2 + 1;
                let check = verdict(&others, OWN, members).unwrap_or_default();
                let expected = is_contradicted(OWN, &others, majority);
                assert_eq!(check.is_suspect(now), expected, "{members}: {others:?}");
            }
        }
    }

    #[test]
    fn two_members_of_three_confirm_each_other() {
        let now = Now { mono: Mono(0), unix_ms: 1_000_000 };
        let confirms = |others: &[i64], members| {
            verdict(others, now.origin_ms(), members).is_some_and(|check| check.confirms(now))
        };
        assert!(confirms(&[1_000_900], 3));
        assert!(confirms(&[1_000_900, 9_000_000], 3));
        assert!(!confirms(&[9_000_000], 3));
        assert!(!confirms(&[1_000_900], 4));
        assert!(!confirms(&[], 1));
    }

    #[test]
    fn the_median_is_the_latest_time_that_a_majority_of_the_clocks_has_reached() {
        let clocks = [1_000, 5_000, 5_000, 9_000, 70_000, 80_000];
        for (chosen, own) in (0..1 << clocks.len()).flat_map(|it| clocks.map(|own| (it, own))) {
            let others = clocks.iter().enumerate().filter(|(index, _)| chosen >> index & 1 == 1);
            let others: Vec<i64> = others.map(|(_, &origin)| origin).collect();
            let all = [&others[..], &[own]].concat();
            let is_reached = |at: &i64| 2 * all.iter().filter(|&it| it >= at).count() > all.len();
            let expected = all.iter().copied().filter(is_reached).max().unwrap().unsigned_abs() + 7;
            let now = Now { mono: Mono(7_000), unix_ms: own.unsigned_abs() + 7 };
            let bounds: Vec<_> = others.iter().map(|&origin| [origin; 2]).collect();
            let time = MedianClock::of(&bounds).read(now);
            assert_eq!([time.earliest_ms, time.latest_ms], [expected; 2], "{own} and {others:?}");
        }
    }

    /// Has a peer whose clock is `ahead_ms` ahead answer a question, with these two delays.
    fn answer(clocks: &mut Clocks, node: u8, at_ms: u64, ahead_ms: u64, delays_ms: [u64; 2]) {
        let (node, asked) = (NodeId([node; 16]), Mono(0).plus_ms(at_ms));
        clocks.peers.entry(node).or_default().asked = Some(asked);
        let now = asked.plus_ms(delays_ms[0] + delays_ms[1]);
        clocks.on_answer(node, asked, at_ms + delays_ms[0] + ahead_ms, now);
    }

    /// How far ahead the bounds of cluster time are on a node whose clock is `ahead_ms` ahead. No
    /// peer is reachable any more.
    fn cluster_time(clocks: &mut Clocks, ahead_ms: u64) -> [u64; 2] {
        clocks.update_range(&[]);
        let time = clocks.median.read(Now { mono: Mono(60_000_000), unix_ms: 60_000 + ahead_ms });
        [time.earliest_ms - 60_000, time.latest_ms - 60_000]
    }

    #[test]
    fn uneven_delays_do_not_move_a_clock_that_agrees_with_the_others() {
        let mut clocks = Clocks::new(Mono(0));
        for node in [1, 2] {
            answer(&mut clocks, node, 1_000, 5_000, [900, 0]);
        }
        assert_eq!(cluster_time(&mut clocks, 5_000), [5_000; 2]);
    }

    #[test]
    fn a_wrong_clock_follows_the_quickest_answers_until_the_others_jump() {
        let mut clocks = Clocks::new(Mono(0));
        for (at_ms, ahead_ms, delays_ms, expected) in [
            (1_000, 5_000, [0, 0], [4_999, 5_001]),
            (3_000, 5_000, [700, 300], [4_998, 5_002]),
            (5_000, 5_100, [1, 1], [5_098, 5_102]),
        ] {
            for node in [1, 2] {
                answer(&mut clocks, node, at_ms, ahead_ms, delays_ms);
            }
            assert_eq!(cluster_time(&mut clocks, 8_000), expected);
            assert_eq!(cluster_time(&mut clocks, 2_000), expected);
        }
    }

    #[test]
    fn the_shards_stop_following_the_clock_of_a_member_that_has_left() {
        let mut clocks = Clocks::new(Mono(0));
        answer(&mut clocks, 1, 1_000, 100, [0, 0]);
        assert_eq!(cluster_time(&mut clocks, 9_000), [99, 101]);
        assert!(clocks.take_range().is_some());
        clocks.peers.clear();
        clocks.update_range(&[]);
        assert_eq!(clocks.take_range().unwrap().median, MedianClock::default());
    }

    #[test]
    fn only_a_prompt_answer_to_the_last_question_is_a_reading() {
        let (node, asked) = (NodeId([1; 16]), Mono(0).plus_ms(1_000));
        let mut clocks = Clocks::new(Mono(0));
        clocks.peers.entry(node).or_default().asked = Some(asked);
        clocks.on_answer(node, Mono(0), 9_000, asked);
        clocks.on_answer(node, asked, 9_000, asked.plus_ms(INTERVAL_MS + 1));
        assert_eq!(clocks.peers[&node].reading, None);
        clocks.on_answer(node, asked, 9_000, asked.plus_ms(200));
        assert_eq!(clocks.peers[&node].reading, Some((7_900, asked.plus_ms(200))));
    }

    #[test]
    fn the_shards_hear_of_a_slow_clock_that_returns_before_it_answers_again() {
        let mut clocks = Clocks::new(Mono(0));
        let mut round = |fastest_us, slowest_ms| {
            clocks.fastest_us = fastest_us;
            clocks.update_range(&[slowest_ms]);
            clocks.take_range().and_then(|range| range.slowest_ms)
        };
        assert_eq!(round(Some(0), -900_000), Some(-900_000));
        assert_eq!(round(None, -900_000), None);
        assert_eq!(round(Some(0), 0), Some(0));
        assert_eq!(round(None, -900_000), Some(-900_000));
    }
}
