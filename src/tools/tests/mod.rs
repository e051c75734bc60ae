//! Runs the tools on substitutes for nodes, files and time, which inject faults.

mod continuous;
mod disk;
mod machine;
mod nodes;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::backup::create::Backup;
use super::client::{Client, ReadLevel, WriteLevel};
use super::export::{Export, JsonLines};
use super::failure::Failure;
use super::host::Host;
use super::import::{Import, Options, Policy};
use super::json_lines::Values;
use super::restore::{Restore, Selection};
use disk::Disk;
use machine::Machine;
use nodes::Cluster;

const BACKUP: &str = "/backups/daily";

/// A host with an empty disk, for the tests of single modules.
pub(super) fn test_host() -> Host {
    Arc::new(Machine::default()).host(&Disk::default())
}

/// The lines of 40 keys, in the order of an export.
fn lines(value: &str) -> String {
    (10..50).fold(String::new(), |mut text, key| {
        writeln!(text, r#"{{"key":"k{key}","value":"{value}{key}"}}"#).unwrap();
        text
    })
}

fn import(client: &mut Client, disk: &Disk, text: &str) -> Result<(), Failure> {
    disk.put("/input", text.as_bytes());
    let import = Import {
        file: "/input",
        encoding: None,
        options: Options::DEFAULT,
        from_line: 1,
        server: None,
        database: None,
        bucket: None,
        existing: Policy { replaces: true, ..Policy::default() },
        level: WriteLevel::default(),
        connections: 1,
    };
    import.run(client, |_| Ok(()))
}

fn back_up(client: &mut Client) -> Result<(), Failure> {
    let backup = Backup { no_snapshot: true, ..Backup::default() };
    backup.write_file(client, Path::new(BACKUP)).map(drop)
}

fn restore(client: &mut Client) {
    let restore = Restore {
        path: Path::new(BACKUP),
        has_time: false,
        moment: &|_| panic!("a file has only one time"),
        allows_partial: false,
        selection: Selection::default(),
        level: WriteLevel::default(),
        nodes: 1,
        connections: 1,
    };
    let prepared = restore.prepare(client).unwrap();
    assert_eq!(restore.run(client, prepared).unwrap().restored, 40);
}

fn export(client: &mut Client) -> String {
    let export = Export { level: ReadLevel::default(), filter: &Ok, bucket: Some("default") };
    let (mut out, progress) = (Vec::new(), client.host.progress("export", None));
    export.write(client, JsonLines { out: &mut out, values: Values::Text }, &progress).unwrap();
    String::from_utf8(out).unwrap()
}

/// Replaces a backup while the disk fails, cuts the power, and restores what is left. Returns
/// whether the backup succeeded, the restored lines, and the virtual time.
fn restore_after_power_loss(seed: u64) -> (bool, String, Duration) {
    let disk = Disk::default();
    let host = Arc::new(Machine::default()).host(&disk);
    let [source, target] = &mut [seed, !seed].map(|seed| Cluster::client(&host, seed, 30));
    import(source, &disk, &lines("old")).unwrap();
    back_up(source).unwrap();
    import(source, &disk, &lines("new")).unwrap();
    disk.fail_after(seed % 8);
    let has_succeeded = back_up(source).is_ok();
    disk.lose_power();
    restore(target);
    (has_succeeded, export(target), host.clock.now())
}

#[test]
fn the_last_successful_backup_is_restored_whatever_the_nodes_and_the_disk_do() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..32 {
        let run = restore_after_power_loss(seed);
        assert_eq!(run, restore_after_power_loss(seed), "seed {seed} is not repeatable");
        let (has_succeeded, restored, waited) = run;
        assert_eq!(restored, lines(if has_succeeded { "new" } else { "old" }), "seed {seed}");
        assert!(!waited.is_zero(), "seed {seed} retried nothing");
        outcomes.insert(has_succeeded);
    }
    assert_eq!(outcomes.len(), 2);
}

#[test]
fn an_import_warns_and_gives_up_after_a_minute_of_failures() {
    let (machine, disk) = (Arc::new(Machine::default()), Disk::default());
    let host = machine.host(&disk);
    let failure = import(&mut Cluster::client(&host, 0, 100), &disk, &lines("v")).unwrap_err();
    assert!(
        matches!(&failure, Failure::Unknown(why) if why.contains("--from-line 1")),
        "{failure}"
    );
    assert!((60..70).contains(&host.clock.now().as_secs()));
    assert!(machine.notes()[0].starts_with("warning: retrying for up to a minute"));
}

#[test]
fn a_backup_says_once_what_it_waits_for() {
    let machine = Arc::new(Machine::default());
    back_up(&mut Cluster::client(&machine.host(&Disk::default()), 0, 100)).unwrap_err();
    let [note] = &machine.notes()[..] else { panic!("{:?}", machine.notes()) };
    assert!(note.contains("waiting up to a minute") && note.contains("the link broke"), "{note}");
}
