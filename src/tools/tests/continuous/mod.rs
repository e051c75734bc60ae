//! Runs the continuous backup and its restores against simulated nodes, under seeded faults.
//!
//! Each point that it reports is restored from what a power loss would leave, and compared with the
//! model. It must stay in the directory for the retention, and points must go on or resume.
//!
//! `PEERAGE_TEST_SEED` is the first seed, and `PEERAGE_FULL=1` runs 500 of them.

mod cluster;
mod faults;
mod lab;
mod model;
mod rsync;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;

use jiff::tz::TimeZone;
use peerage_client::Answer;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::disk::Disk;
use super::machine::Machine;
use crate::fuzz;
use crate::tools::backup;
use crate::tools::backup::create::Backup;
use crate::tools::backup::directory::listing::{Listing, Point};
use crate::tools::backup::follow::{Added, ContinuousBackup};
use crate::tools::client::WriteLevel;
use crate::tools::failure::Failure;
use crate::tools::host::{Files, Host};
use crate::tools::restore::time::Moment;
use crate::tools::restore::{Restore, Selection};
use cluster::Link;
use faults::{MONTH_MS, Trouble};
use lab::{Killed, Lab};
use model::{Contents, QUEUE_BYTES};

const FOLDER: &str = "/points";
const METRICS: &str = "/metrics";
const KEEP_MS: u64 = 5_000;

/// A point that the backup has reported, with the true time and what it restored to.
struct Reported {
    point: Point,
    at_us: u64,
    contents: Contents,
}

fn settings() -> ContinuousBackup<'static> {
    ContinuousBackup {
        directory: Path::new(FOLDER),
        interval_ms: 1_000,
        keep_ms: KEEP_MS,
        full_every_ms: 1_800,
        once: false,
        metrics_file: Some(Path::new(METRICS)),
    }
}

/// A host without faults.
fn plain_host(disk: &Disk) -> Host {
    Arc::new(Machine::default()).host(disk)
}

fn points(host: &Host) -> Vec<Point> {
    Listing::read(host, Path::new(FOLDER)).unwrap().points
}

/// Restores a backup into another bucket, and exports that.
fn restore(
    host: &Host,
    mut link: Link,
    path: &str,
    at_ms: Option<u64>,
) -> Result<Contents, Failure> {
    let client = &mut link.clone().client(host);
    let (bucket, into) = (Some("default".into()), Some("db9".into()));
    let restore = Restore {
        path: Path::new(path),
        has_time: at_ms.is_some(),
        moment: &|now_ms| Ok(Moment { unix_ms: at_ms.unwrap_or(now_ms), zone: TimeZone::UTC }),
        allows_partial: false,
        selection: Selection { bucket, into, deletes_extra: true, ..Selection::default() },
        level: WriteLevel::default(),
        nodes: client.node_count(),
        connections: 1,
    };
    let prepared = restore.prepare(client)?;
    restore.run(client, prepared)?;
    link.bucket = Some("db9");
    let pair = |line: &str| {
        let row: Answer = serde_json::from_str(line).unwrap();
        (row.text("key").unwrap(), row.text("value").unwrap())
    };
    let lines = super::export(&mut link.client(host));
    Ok(lines.lines().map(pair).collect())
}

/// Restores into the spare cluster, which must then have the writes acknowledged by `began_us`.
fn check_restore(lab: &Lab, disk: &Disk, path: &str, began_us: u64) -> Contents {
    let link = Link::new(Arc::new(lab.spare.clone()), 1);
    let contents = restore(&plain_host(disk), link, path, None).unwrap();
    let required = lab.source.with(move |simulation| simulation.writer.required_at(began_us));
    assert!(required.contains(&true), "no write has succeeded");
    model::check(&contents, &required);
    contents
}

fn check_point(lab: &Lab, point: Point, earlier: &[Reported]) -> Reported {
    let (image, [began_us, at_us]) = (lab.disk.image(), lab.state().statuses_us);
    image.lose_power();
    let kept = points(&plain_host(&image));
    assert_eq!(kept.last(), Some(&point));
    for recent in earlier.iter().filter(|other| at_us - other.at_us < KEEP_MS * 1_000) {
        assert!(kept.contains(&recent.point), "{:?} was deleted early", recent.point);
    }
    assert!(lab.disk.unnamed_bytes() < 2 * QUEUE_BYTES, "the copy of the queue grows");
    let contents = check_restore(lab, &image, FOLDER, began_us);
    Reported { point, at_us, contents }
}

/// Runs the backup until its troubles are over, and starts it again whenever it is killed.
fn follow(lab: &Arc<Lab>, link: &Link) -> Vec<Reported> {
    let mut reported: Vec<Reported> = Vec::new();
    loop {
        let mut on_added = |added: &Added| {
            reported.push(check_point(lab, added.point, &reported));
            let mut state = lab.state();
            state.points += 1;
            let is_over = state.planned.is_empty() && state.present.is_none();
            if is_over { Err(Failure::OutputClosed) } else { Ok(()) }
        };
        let client = &mut link.clone().client(&lab.host());
        match catch_unwind(AssertUnwindSafe(|| settings().run(client, &mut on_added))) {
            Ok(Err(Failure::OutputClosed)) => return reported,
            Ok(other) => panic!("the backup has ended: {other:?}"),
            Err(cause) if cause.is::<Killed>() => {}
            Err(cause) => resume_unwind(cause),
        }
        let state = &mut *lab.state();
        state.kill_after = Some(state.random.random_range(0..200));
        if state.random.random() {
            lab.disk.lose_power();
        }
        if !reported.is_empty() {
            backup::check(&plain_host(&lab.disk.image()), Path::new(FOLDER), false).unwrap();
        }
    }
}

/// While the first node is in trouble, creates a backup, restores a point and exports it.
fn run_other_commands(lab: &Arc<Lab>, trouble: Trouble, wanted: &Reported) {
    lab.state().kill_after = None;
    lab.switch(&mut lab.state(), trouble, 0);
    let (host, began_us) = (&lab.host(), lab.state().now_us);
    // The nodes need a moment to notice a wrong clock.
    host.clock.pause(std::time::Duration::from_millis(500));
    Backup::default().write_file(&mut lab.link().client(host), Path::new("/single")).unwrap();
    check_restore(lab, &lab.disk.image(), "/single", began_us);
    lab.source.with(|simulation| simulation.writer.is_active = false);
    let attempt = || {
        let now_us = lab.state().now_us;
        lab.state().switched_us = now_us;
        restore(host, lab.link(), FOLDER, Some(wanted.point.time_ms))
    };
    lab.disk.fail_after(lab.state().random.random_range(0..16));
    let restored = attempt().or_else(|_| {
        lab.disk.lose_power();
        attempt()
    });
    assert_eq!(restored.unwrap(), wanted.contents);
}

fn run_seed(seed: u64) {
    let lab = Lab::new(seed, &[]);
    let all = [&Trouble::OF_ONE_NODE[..], &Trouble::TOLERATED, &Trouble::BLOCKING].concat();
    let last = {
        let state = &mut *lab.state();
        state.planned = (0..2).map(|_| *all.choose(&mut state.random).unwrap()).collect();
        state.kill_after = Some(state.random.random_range(0..150));
        let last = *Trouble::OF_ONE_NODE.choose(&mut state.random).unwrap();
        eprintln!("seed {seed}: {:?}, {:?}, {last:?}", state.planned[1], state.planned[0]);
        last
    };
    let mut reported = follow(&lab, &lab.link());
    let kept = points(&plain_host(&lab.disk));
    reported.retain(|old| kept.contains(&old.point));
    let wanted = reported.choose(&mut lab.state().random).unwrap();
    run_other_commands(&lab, last, wanted);
}

/// The message with which a run fails.
fn failure_of(lab: &Arc<Lab>, link: &Link) -> String {
    let outcome = catch_unwind(AssertUnwindSafe(|| follow(lab, link)));
    outcome.err().map(|cause| *cause.downcast::<String>().unwrap()).unwrap_or_default()
}

fn add_one(lab: &Arc<Lab>, disk: &Disk, settings: &ContinuousBackup<'_>) -> Result<(), Failure> {
    let host = Host { files: Arc::new(disk.clone()), ..lab.host() };
    ContinuousBackup { once: true, ..*settings }.run(&mut lab.link().client(&host), &mut |_| Ok(()))
}

#[test]
fn every_reported_point_restores_and_points_resume_under_seeded_faults() {
    let first: u64 = std::env::var("PEERAGE_TEST_SEED").map_or(1, |text| text.parse().unwrap());
    let count = if fuzz::is_full() { 500 } else { fuzz::scaled(2, 6) };
    let fails = |&seed: &u64| catch_unwind(|| run_seed(seed)).is_err();
    let failed: Vec<u64> = (first..first + count).filter(fails).collect();
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

#[test]
fn a_full_disk_stops_only_a_backup_that_writes_before_it_deletes() {
    let run = |seed: u64, prunes_late: bool| {
        let lab = Lab::new(seed, &[Trouble::DiskShrinks]);
        lab.state().prunes_late = prunes_late;
        failure_of(&lab, &lab.link())
    };
    let seed = (1..10).find(|&seed| run(seed, true).contains("have stopped"));
    assert_eq!(run(seed.expect("a seed finds the mistake"), false), "");
}

#[test]
fn a_node_that_is_cut_off_stops_only_a_backup_that_stays_with_it() {
    for is_stubborn in [false, true] {
        let lab = Lab::new(1, &[]);
        lab.switch(&mut lab.state(), Trouble::NodeCutOff, 0);
        let mut link = lab.link();
        link.is_stubborn = is_stubborn;
        let failure = failure_of(&lab, &link);
        assert_eq!(failure.is_empty(), !is_stubborn, "{failure}");
        assert_eq!(failure.contains("have stopped"), is_stubborn, "{failure}");
    }
}

#[test]
fn a_backup_that_starts_on_a_full_disk_waits_for_room() {
    let lab = Lab::new(1, &[]);
    lab.switch(&mut lab.state(), Trouble::DiskFull, 0);
    assert_eq!(follow(&lab, &lab.link()).len(), 1);
    assert!(lab.machine.notes().concat().contains("trying again"));
    assert!(lab.disk.get(METRICS).is_some());
}

#[test]
fn a_full_disk_is_pruned_even_if_no_state_can_be_written() {
    let (lab, folder) = (Lab::new(1, &[]), Path::new(FOLDER));
    for _ in 0..2 {
        add_one(&lab, &lab.disk, &ContinuousBackup { full_every_ms: 0, ..settings() }).unwrap();
    }
    lab.disk.remove(&folder.join("state")).unwrap();
    lab.disk.set_capacity(Some(0));
    add_one(&lab, &lab.disk, &ContinuousBackup { keep_ms: 0, ..settings() }).unwrap_err();
    let host = plain_host(&lab.disk.image());
    assert_eq!(points(&host).len(), 1);
    let why = backup::check(&host, folder, false).unwrap_err().to_string();
    assert!(why.contains("later points may be missing"), "{why}");
    backup::check(&host, folder, true).unwrap();
}

#[test]
fn points_have_the_true_time_once_the_clocks_are_corrected() {
    let lab = Lab::new(1, &[Trouble::AllClocks(MONTH_MS)]);
    let reported = follow(&lab, &lab.link());
    let [.., ahead, last] = &reported[..] else { panic!("too few points") };
    assert!(ahead.point.time_ms > last.point.time_ms);
    assert!(last.point.time_ms.abs_diff(last.at_us / 1_000) < 10);
    let found = restore(&lab.host(), lab.link(), FOLDER, Some(last.at_us / 1_000 + 10));
    assert_eq!(found.unwrap(), last.contents);
}

#[test]
fn a_copy_that_ends_early_fails_unless_that_is_allowed_and_can_be_continued() {
    let (lab, folder) = (Lab::new(1, &[]), Path::new(FOLDER));
    for _ in 0..3 {
        add_one(&lab, &lab.disk, &settings()).unwrap();
    }
    let all = points(&plain_host(&lab.disk));
    let [no_start, gap, no_end] = [0, 1, 2].map(|index: usize| {
        let copy = lab.disk.image();
        copy.remove(&folder.join(all[index].name())).unwrap();
        copy
    });
    for copy in [no_start, gap] {
        let why = backup::check(&plain_host(&copy), folder, false).unwrap_err().to_string();
        assert!(why.contains("is missing"), "{why}");
    }
    let host = lab.machine.host(&no_end);
    let why = backup::check(&host, folder, false).unwrap_err().to_string();
    assert!(why.contains("lacks 1 later point"), "{why}");
    for (at_ms, is_known) in
        [(None, false), (Some(all[2].time_ms), false), (Some(all[1].time_ms), true)]
    {
        assert_eq!(backup::directory::open_at(&host, folder, at_ms, false).is_ok(), is_known);
    }
    backup::check(&host, folder, true).unwrap();
    assert!(lab.machine.notes().concat().contains(&all[1].name()));
    add_one(&lab, &no_end, &settings()).unwrap();
    backup::check(&plain_host(&no_end), folder, false).unwrap();
}

#[test]
fn verify_names_the_intact_points_after_a_damaged_chain() {
    let (lab, folder) = (Lab::new(1, &[]), Path::new(FOLDER));
    for _ in 0..3 {
        add_one(&lab, &lab.disk, &ContinuousBackup { full_every_ms: 0, ..settings() }).unwrap();
    }
    let oldest = points(&plain_host(&lab.disk))[0].name();
    lab.disk.put(&format!("{FOLDER}/{oldest}"), b"damaged");
    let why = backup::check(&lab.machine.host(&lab.disk), folder, false).unwrap_err().to_string();
    assert!(why.contains(&oldest), "{why}");
    assert!(lab.machine.notes().concat().contains("intact: 2 restore points"));
}

#[test]
fn a_copy_keeps_the_points_that_were_pruned_while_it_was_made() {
    let (lab, state) = (Lab::new(1, &[]), format!("{FOLDER}/state"));
    for _ in 0..2 {
        add_one(&lab, &lab.disk, &ContinuousBackup { full_every_ms: 0, ..settings() }).unwrap();
    }
    let copy = lab.disk.image();
    let host = plain_host(&copy);
    let first = points(&host)[0];
    add_one(&lab, &lab.disk, &ContinuousBackup { keep_ms: 0, ..settings() }).unwrap();
    copy.put(&state, &lab.disk.get(&state).unwrap());
    assert!(!points(&host).contains(&first));
    assert_eq!(backup::list::list(&host, Path::new(FOLDER)).unwrap().0[0].point, first);
    backup::directory::open_at(&host, Path::new(FOLDER), Some(first.time_ms), false).unwrap();
}

#[test]
fn a_directory_of_a_node_or_with_a_foreign_file_is_refused_and_left_alone() {
    let lab = Lab::new(1, &[]);
    for name in ["identity", "state", "state.next", "point.next"] {
        let disk = Disk::default();
        disk.put(&format!("{FOLDER}/{name}"), b"my notes");
        let before = disk.contents_of(FOLDER);
        assert!(matches!(add_one(&lab, &disk, &settings()), Err(Failure::Usage(_))), "{name}");
        assert_eq!(disk.contents_of(FOLDER), before);
    }
}

#[test]
fn a_kill_at_each_file_operation_leaves_a_directory_that_verifies_and_goes_on() {
    let lab = Lab::new(1, &[]);
    let lasting = ContinuousBackup { keep_ms: 1 << 30, full_every_ms: 1 << 30, ..settings() };
    let full = ContinuousBackup { full_every_ms: 0, ..lasting };
    let pruning = ContinuousBackup { keep_ms: 0, ..lasting };
    for settings in [&full, &lasting, &full] {
        add_one(&lab, &lab.disk, settings).unwrap();
    }
    lab.state().images = Some(Vec::new());
    let observed = lab.disk.observed_by(lab.clone());
    // It deletes a chain on a full disk, and later another one with room.
    lab.disk.set_capacity(Some(0));
    add_one(&lab, &observed, &pruning).unwrap_err();
    assert_eq!(points(&plain_host(&lab.disk)).len(), 1);
    lab.disk.set_capacity(None);
    for settings in [&lasting, &full, &pruning] {
        add_one(&lab, &observed, settings).unwrap();
    }
    let (images, mut seen) = (lab.state().images.take().unwrap(), Vec::new());
    for killed in images {
        let dark = killed.image();
        dark.lose_power();
        for disk in [killed, dark] {
            let files = disk.contents_of(FOLDER);
            if !seen.contains(&files) {
                seen.push(files);
                backup::check(&plain_host(&disk), Path::new(FOLDER), false).unwrap();
                let began_us = lab.state().now_us;
                add_one(&lab, &disk, &lasting).unwrap();
                assert!(!points(&plain_host(&disk)).pop().unwrap().is_full);
                check_restore(&lab, &disk, FOLDER, began_us);
            }
        }
    }
    assert!(seen.len() > 15, "{}", seen.len());
}
