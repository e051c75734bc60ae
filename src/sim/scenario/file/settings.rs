//! The table of scenario settings: section, name, bounds and the field of `Options`. Parsing,
//! serialising and suggestions all use it.

use std::collections::BTreeMap;

use peerage_core::api::Mode;
use peerage_core::limits;

use super::fields::{Fields, Parser, Value};
use super::literals;
use super::literals::TIME_US_MAX;
use crate::Options;

/// One setting.
pub(super) struct Setting {
    /// The TOML table that contains it; empty for the top level.
    section: &'static str,
    name: &'static str,
    /// Minimum and maximum; durations are in microseconds.
    bounds: (u64, u64),
    slot: for<'a> fn(&'a mut Options) -> Slot<'a>,
}

/// A typed reference to a setting's field.
enum Slot<'a> {
    Byte(&'a mut u8),
    Short(&'a mut u16),
    Size(&'a mut usize),
    Long(&'a mut u64),
    Time(&'a mut u64),
    Times(&'a mut u64, &'a mut u64),
    Jump(&'a mut i64),
    Probability(&'a mut u32),
    Flag(&'a mut bool),
    Mode(&'a mut Mode),
}

/// The tables of settings, in the order in which they are written.
pub(super) const SECTIONS: [&str; 4] = ["cluster", "network", "disk", "random"];
/// The largest TOML integer.
const NUMBER_MAX: u64 = i64::MAX.unsigned_abs();
/// Bounds of settings that have none of their own: numbers, probabilities and durations.
const ANY: (u64, u64) = (0, NUMBER_MAX);
const ANY_TIME: (u64, u64) = (0, TIME_US_MAX);
/// Bounds of fault intervals; with a shorter one, faults would crowd out everything else.
const EVERY: (u64, u64) = (10_000, TIME_US_MAX);

/// Default mean interval of a fault that is listed in `faults`.
const USUAL_EVERY_US: u64 = 5_000_000;
/// Default probability of a message fault that is listed in `faults`, in parts per million.
const USUAL_PROBABILITY: u32 = 10_000;

/// Every setting that a file can contain. A round-trip test of random scenarios ensures that no
/// randomised option is missing.
pub(super) const SETTINGS: &[Setting] = &[
    setting("", "nodes", (1, 16), |o| Slot::Size(&mut o.nodes)),
    setting("", "seed", (0, u64::MAX), |o| Slot::Long(&mut o.seed)),
    setting("", "newcomers", (0, 15), |o| Slot::Size(&mut o.newcomers)),
    setting("", "duration", (1_000, TIME_US_MAX), |o| Slot::Time(&mut o.duration_us)),
    setting("cluster", "n", (1, 7), |o| Slot::Byte(&mut o.replicas)),
    setting("cluster", "partitions", (1, limits::PARTITIONS_MAX as u64), |o| {
        Slot::Short(&mut o.partitions)
    }),
    setting("cluster", "mode", ANY, |o| Slot::Mode(&mut o.log.mode)),
    setting("cluster", "shards", (1, 3), |o| Slot::Short(&mut o.shards)),
    setting("cluster", "gossip", (10_000, 2_000_000), |o| Slot::Time(&mut o.gossip_us)),
    setting("cluster", "segment_bytes", (16 * 1024, 1 << 30), |o| Slot::Long(&mut o.segment_bytes)),
    setting("cluster", "cache_bytes", ANY, |o| Slot::Size(&mut o.cache_bytes)),
    setting("cluster", "page_bytes", (0, 65_536), |o| Slot::Size(&mut o.log.extras.page_bytes)),
    setting("cluster", "journal_bytes", (0, 65_536), |o| {
        Slot::Size(&mut o.log.extras.journal_bytes)
    }),
    setting("cluster", "dot_log_entries", ANY, |o| Slot::Size(&mut o.dots_named)),
    setting("cluster", "range_keys", (1, limits::PAGE_KEYS_MAX as u64), |o| {
        Slot::Short(&mut o.range_keys)
    }),
    setting("cluster", "hint_bytes", ANY, |o| Slot::Long(&mut o.hint_bytes)),
    setting("network", "delay", ANY_TIME, |o| {
        Slot::Times(&mut o.network.delay_min_us, &mut o.network.delay_max_us)
    }),
    setting("network", "loss", ANY, |o| Slot::Probability(&mut o.network.loss)),
    setting("network", "dup", ANY, |o| Slot::Probability(&mut o.network.dup)),
    setting("network", "corrupt", ANY, |o| Slot::Probability(&mut o.network.corrupt)),
    setting("network", "stale", ANY, |o| Slot::Probability(&mut o.network.stale)),
    setting("network", "queue", ANY, |o| Slot::Long(&mut o.network.queue)),
    setting("network", "straggler", ANY, |o| Slot::Probability(&mut o.network.straggler)),
    setting("network", "straggler_factor", (1, 10_000), |o| {
        Slot::Long(&mut o.network.straggler_factor)
    }),
    setting("disk", "delay", (1, TIME_US_MAX), |o| Slot::Time(&mut o.disk_us)),
    setting("disk", "read_error", ANY, |o| Slot::Probability(&mut o.disk.read_error)),
    setting("disk", "write_error", ANY, |o| Slot::Probability(&mut o.disk.write_error)),
    setting("disk", "sync_error", ANY, |o| Slot::Probability(&mut o.disk.sync_error)),
    setting("disk", "read_flip", ANY, |o| Slot::Probability(&mut o.disk.read_flip)),
    setting("disk", "open_error", ANY, |o| Slot::Probability(&mut o.disk.open_error)),
    setting("disk", "reorder_directory_ops", ANY, |o| Slot::Flag(&mut o.disk.names_reorder)),
    setting("disk", "capacity", ANY, |o| Slot::Long(&mut o.disk.capacity)),
    setting("random", "clients", (0, 1_000), |o| Slot::Size(&mut o.clients)),
    setting("random", "local_clients", (0, 64), |o| {
        Slot::Byte(&mut o.log.extras.random_local_clients)
    }),
    setting("random", "pipelines", (0, 100), |o| Slot::Byte(&mut o.pipelines)),
    setting("random", "ops_per_s", (1, 1_000_000), |o| Slot::Long(&mut o.ops_per_s)),
    setting("random", "switch_node", (0, 10), |o| Slot::Byte(&mut o.roams)),
    setting("random", "keys", (1, 1_000_000), |o| Slot::Size(&mut o.keys)),
    setting("random", "delete_after_read", (0, 10), |o| Slot::Byte(&mut o.regrets)),
    setting("random", "skewed", ANY, |o| Slot::Flag(&mut o.skewed)),
    setting("random", "sliding_keys", ANY, |o| Slot::Flag(&mut o.moves_on)),
    setting("random", "batch_percent", (0, 100), |o| Slot::Byte(&mut o.bulks)),
    setting("random", "conditional", (0, 100), |o| Slot::Byte(&mut o.log.conditional)),
    setting("random", "transactions", (0, 100), |o| Slot::Byte(&mut o.log.transactions)),
    setting("random", "racers", (0, 8), |o| Slot::Byte(&mut o.log.extras.racers)),
    setting("random", "mergers", (0, 8), |o| Slot::Byte(&mut o.log.extras.mergers)),
    setting("random", "cachers", (0, 8), |o| Slot::Byte(&mut o.log.extras.cachers)),
    setting("random", "converters", (0, 8), |o| Slot::Byte(&mut o.log.extras.converters)),
    setting("random", "consumers", (0, 8), |o| Slot::Byte(&mut o.log.extras.consumers)),
    setting("random", "single_partition", ANY, |o| Slot::Flag(&mut o.log.extras.single_partition)),
    setting("random", "disaster", ANY, |o| Slot::Flag(&mut o.log.extras.disaster)),
    setting("random", "probers", (0, 100), |o| Slot::Byte(&mut o.log.extras.probers)),
    setting("random", "subscribers", (0, 100), |o| Slot::Byte(&mut o.log.extras.subscribers)),
    setting("random", "batches_at_one", (0, 10), |o| Slot::Byte(&mut o.hasty)),
    setting("random", "ttl_percent", (0, 100), |o| Slot::Byte(&mut o.ends)),
    setting("random", "ttl", (1_000, TIME_US_MAX), |o| Slot::Time(&mut o.ttl_us)),
    setting("random", "attempts", (1, 10), |o| Slot::Byte(&mut o.tries)),
    setting("random", "sessions", ANY, |o| Slot::Flag(&mut o.sessions)),
    setting("random", "search", ANY, |o| Slot::Flag(&mut o.search)),
    setting("random", "bootstrap_crashes", (0, 1_000), |o| Slot::Size(&mut o.birth_crashes)),
    setting("random", "majority_first", ANY, |o| Slot::Flag(&mut o.core_first)),
    setting("random", "crash_every", EVERY, |o| Slot::Time(&mut o.crash_every_us)),
    setting("random", "power_loss_every", EVERY, |o| Slot::Time(&mut o.power_every_us)),
    setting("random", "partition_every", EVERY, |o| Slot::Time(&mut o.partition_every_us)),
    setting("random", "site_cut_every", EVERY, |o| Slot::Time(&mut o.log.extras.site_cut_every_us)),
    setting("random", "site_change_every", EVERY, |o| {
        Slot::Time(&mut o.log.extras.site_change_every_us)
    }),
    setting("random", "stop_every", EVERY, |o| Slot::Time(&mut o.log.extras.stop_every_us)),
    setting("random", "sickness_every", EVERY, |o| Slot::Time(&mut o.log.extras.sickness_every_us)),
    setting("random", "pause_every", EVERY, |o| Slot::Time(&mut o.pause_every_us)),
    setting("random", "clock_every", EVERY, |o| Slot::Time(&mut o.clock_every_us)),
    setting("random", "link_every", EVERY, |o| Slot::Time(&mut o.link_every_us)),
    setting("random", "slow_node_every", EVERY, |o| Slot::Time(&mut o.slow_node_every_us)),
    setting("random", "settings_every", EVERY, |o| Slot::Time(&mut o.settings_every_us)),
    setting("random", "operator_every", EVERY, |o| Slot::Time(&mut o.operator_every_us)),
    setting("random", "layout_every", EVERY, |o| Slot::Time(&mut o.layout_every_us)),
    setting("random", "ring_every", EVERY, |o| Slot::Time(&mut o.ring_every_us)),
    setting("random", "bootstrap_faults", EVERY, |o| Slot::Time(&mut o.birth_trouble_us)),
    setting("random", "rot_every", EVERY, |o| Slot::Time(&mut o.rot_every_us)),
    setting("random", "disk_error_every", EVERY, |o| Slot::Time(&mut o.disk_error_every_us)),
    setting("random", "bad_write_every", EVERY, |o| Slot::Time(&mut o.astray_every_us)),
    setting("random", "disk_full_every", EVERY, |o| Slot::Time(&mut o.disk_full_every_us)),
    setting("random", "slow_disk_every", EVERY, |o| Slot::Time(&mut o.slow_disk_every_us)),
    setting("random", "client_every", EVERY, |o| Slot::Time(&mut o.client_every_us)),
    setting("random", "forged_contexts", (0, 1_000), |o| Slot::Short(&mut o.forgeries)),
    setting("random", "scans", (0, 1_000), |o| Slot::Short(&mut o.looks)),
    setting("random", "large", (0, 1_000), |o| Slot::Short(&mut o.large)),
    setting("random", "clock_jump", ANY, |o| Slot::Jump(&mut o.clock_jump_ms)),
];

/// The released name of each setting that was renamed, and its present name. Both are accepted.
const RENAMED: &[(&str, &str)] = &[
    ("dots_named", "dot_log_entries"),
    ("names_reorder", "reorder_directory_ops"),
    ("roams", "switch_node"),
    ("regrets", "delete_after_read"),
    ("moves_on", "sliding_keys"),
    ("bulks", "batch_percent"),
    ("hasty", "batches_at_one"),
    ("ends", "ttl_percent"),
    ("tries", "attempts"),
    ("birth_crashes", "bootstrap_crashes"),
    ("core_first", "majority_first"),
    ("birth_trouble", "bootstrap_faults"),
    ("astray_every", "bad_write_every"),
    ("forgeries", "forged_contexts"),
    ("looks", "scans"),
];

const fn setting(
    section: &'static str,
    name: &'static str,
    bounds: (u64, u64),
    slot: for<'a> fn(&'a mut Options) -> Slot<'a>,
) -> Setting {
    Setting { section, name, bounds, slot }
}

/// The default options of a file: no random clients and no random faults.
pub(super) fn silent() -> Options {
    Options { clients: 0, ..Options::calm(1) }
}

/// Reads the settings of one section.
pub(super) fn read<'t>(
    parser: &Parser<'t>,
    section: &str,
    fields: &mut Fields<'t>,
    options: &mut Options,
) {
    for setting in SETTINGS.iter().filter(|setting| setting.section == section) {
        let renamed = RENAMED.iter().find(|(_, name)| *name == setting.name);
        let old = renamed.and_then(|(old, _)| fields.take_alias(parser, old, setting.name));
        if let Some(value) = fields.take(setting.name).or(old) {
            setting.read(parser, value, options);
        }
    }
}

/// Enables the faults listed in `faults` at [`USUAL_EVERY_US`] or [`USUAL_PROBABILITY`], unless
/// their own setting gives a rate.
pub(super) fn named_faults<'t>(parser: &Parser<'t>, value: &'t Value<'t>, options: &mut Options) {
    let names: Vec<&str> = SETTINGS.iter().filter_map(|setting| setting.fault(options)).collect();
    for word in parser.list(value).unwrap_or_default() {
        // The released name of `bad_write`.
        let old = (word.get_ref().as_str() == Some("astray")).then_some("bad_write");
        let Some(word) = old.or_else(|| parser.word(word, "random fault", &names)) else {
            continue;
        };
        let setting = SETTINGS.iter().find(|setting| setting.fault(options) == Some(word));
        match setting.map(|setting| (setting.slot)(options)) {
            Some(Slot::Time(every_us)) if *every_us == 0 => *every_us = USUAL_EVERY_US,
            Some(Slot::Probability(probability)) if *probability == 0 => {
                *probability = USUAL_PROBABILITY;
            }
            Some(_) | None => {}
        }
    }
}

/// The lines of every setting that differs from [`silent`], by section.
pub(super) fn written(options: &Options) -> BTreeMap<&'static str, Vec<String>> {
    let (mut options, mut usual) = (options.clone(), silent());
    let mut lines: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for setting in SETTINGS {
        let text = (setting.slot)(&mut options).text();
        if text != (setting.slot)(&mut usual).text() || setting.section.is_empty() {
            lines.entry(setting.section).or_default().push(format!("{} = {text}", setting.name));
        }
    }
    lines
}

/// The section and name of every setting.
#[cfg(test)]
pub(super) fn names() -> impl Iterator<Item = (&'static str, &'static str)> {
    let old = RENAMED.iter().map(|(old, _)| ("renamed", *old));
    SETTINGS.iter().map(|setting| (setting.section, setting.name)).chain(old)
}

impl Setting {
    /// The name in `faults` of the fault that this setting enables.
    fn fault(&self, options: &mut Options) -> Option<&'static str> {
        let is_of_links =
            self.section == "network" && matches!((self.slot)(options), Slot::Probability(_));
        if is_of_links { Some(self.name) } else { self.name.strip_suffix("_every") }
    }

    fn read<'t>(&self, parser: &Parser<'t>, value: &'t Value<'t>, options: &mut Options) {
        let (min, max) = self.bounds;
        let at = value.span().start;
        match (self.slot)(options) {
            Slot::Byte(slot) => store(slot, parser.number(value, min, max)),
            Slot::Short(slot) => store(slot, parser.number(value, min, max)),
            Slot::Size(slot) => store(slot, parser.number(value, min, max)),
            Slot::Long(slot) => store(slot, parser.number(value, min, max)),
            Slot::Time(slot) => {
                let time = parser.time(value, max).filter(|us| {
                    if *us < min {
                        parser.error(at, format!("the minimum is {}", literals::time_text(min)));
                    }
                    *us >= min
                });
                store(slot, time);
            }
            Slot::Times(shortest, longest) => {
                let text = parser.text(value).unwrap_or("0s");
                let (from, to) = text.split_once("..").unwrap_or((text, text));
                let from = parser.read(at, literals::time_us(from, max));
                let to = parser.read(at, literals::time_us(to, max));
                if from > to && to.is_some() {
                    parser.error(at, format!("{text} must start with the shorter duration"));
                }
                store(shortest, from);
                store(longest, to);
            }
            Slot::Jump(slot) => {
                let text = parser.text(value).unwrap_or("0s");
                match parser.read(at, literals::jump_ms(text)) {
                    Some(ms) if ms < 0 => {
                        parser.error(at, "the jump is drawn from -T to T, so omit the sign");
                    }
                    Some(ms) => *slot = ms,
                    None => {}
                }
            }
            Slot::Probability(slot) => *slot = parser.probability(value).unwrap_or_default(),
            Slot::Mode(slot) => {
                let names = [Mode::Masterless, Mode::PrimarySecondary].map(Mode::name);
                *slot = parser
                    .word(value, "mode", &names)
                    .and_then(Mode::from_name)
                    .unwrap_or_default();
            }
            Slot::Flag(slot) => *slot = parser.flag(value).unwrap_or_default(),
        }
    }
}

fn store<T: TryFrom<u64>>(slot: &mut T, number: Option<u64>) {
    if let Some(number) = number.and_then(|number| T::try_from(number).ok()) {
        *slot = number;
    }
}

impl Slot<'_> {
    /// The value in file syntax.
    fn text(&self) -> String {
        match self {
            Self::Byte(number) => number.to_string(),
            Self::Short(number) => number.to_string(),
            Self::Size(number) => number.to_string(),
            Self::Long(number) => number.to_string(),
            Self::Time(us) => literals::quoted(&literals::time_text(**us)),
            Self::Times(shortest, longest) => {
                let (from, to) = (literals::time_text(**shortest), literals::time_text(**longest));
                literals::quoted(&format!("{from}..{to}"))
            }
            Self::Jump(ms) => literals::quoted(&literals::jump_text(**ms)),
            Self::Probability(per_million) => literals::probability_text(**per_million),
            Self::Mode(mode) => literals::quoted(mode.name()),
            Self::Flag(flag) => flag.to_string(),
        }
    }
}
