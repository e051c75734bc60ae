//! A running cluster gains a site, and loses sites alive and dead.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use super::load::Load;
use super::tools::{
    SMALL, assert_filled, assert_verified, fill, join, member, refuse, settle, succeed,
    wait_for_status, wait_until_missed,
};
use crate::harness::{Node, binary, cli, folder, printed, skip_if_small, wait_for};

#[test]
fn a_site_is_added_under_load_and_outlives_the_first() {
    if skip_if_small() {
        return;
    }
    let mut first = Node::cluster(2, &[&SMALL[..], &["--replicas", "2"]].concat());
    fill(&first[0], 100);
    let load = Load::start(&first[0]);
    let [one, mut two, mut ap] = [("us1", "us"), ("us2", "us"), ("ap1", "ap")]
        .map(|(name, site)| join(name, &first[0], &["--site", site, "--zone", "b"]));
    let status = wait_for_status(&first[0], "the joins", |it| it["members"].get(4).is_some());
    let joined = member(&status, "us1");
    assert_eq!([&joined["site"], &joined["zone"], &joined["ring"]], ["us", "b", "standby"]);
    for name in ["us1", "us2", "ap1"] {
        wait_for_status(&first[0], name, |it| member(it, name)["reachable"] == true);
    }
    assert!(succeed(&first[0], "cluster wait").contains("cluster set-replicas 2 --site us"));
    wait_for("the advice in the log", || one.printed().contains("--site us`").then_some(()));
    refuse(&first[0], "cluster set-replicas 3 --site us --yes", "start more nodes");
    refuse(&first[0], "cluster set-replicas 3 --yes", "name one of ap, default, us with --site");
    let plan = succeed(&first[0], "cluster set-replicas 2 --site us --yes");
    assert!(plan.contains("site us: replication factor 0, afterwards 2"), "{plan}");
    load.advance();
    assert_eq!(settle(&first[0], 4)["copies"], 4);
    let shown = succeed(&first[0], "status");
    assert!(shown.contains("if default is lost") && shown.contains("INCR"), "{shown}");

    succeed(&first[0], "cluster set-replicas 1 --site ap --yes");
    settle(&first[0], 5);
    succeed(&first[0], "cluster remove-site ap --yes");
    settle(&first[0], 4);
    assert!(ap.wait_end().success(), "a removed node exits with code 0");

    load.advance();
    load.add(&one);
    first.iter_mut().for_each(Node::kill);
    for name in ["n1", "n2"] {
        wait_until_missed(&one, name);
    }
    refuse(&one, "cluster remove-site default --yes", "remove-site default --force");
    succeed(&one, "cluster remove-site default --force --yes");
    assert_eq!(settle(&one, 2)["replicas"], 2);
    load.advance();
    load.finish(&[&one, &two]);
    assert_filled(&two, 100);
    assert_verified(&one);

    two.kill();
    let mut moved = Node::new("us2");
    moved.data.clone_from(&two.data);
    moved.options(&["--site", "eu"]);
    let printed = moved.start_and_fail();
    assert!(printed.contains("Start it with --site us"), "{printed}");
}

#[test]
fn a_site_without_replicas_explains_why_the_level_local_fails() {
    let first = Node::cluster(1, &[&SMALL[..], &["--replicas", "1"]].concat());
    let other = join("us1", &first[0], &["--site", "us"]);
    succeed(&first[0], "bucket set default --level local");
    wait_for("the headline", || {
        let shown = printed(&cli(&["status", "-o", "table", "--addr", &other.addr()]));
        shown.contains("Requests at level local fail").then_some(())
    });

    let folder = folder();
    let file = folder.path().join("keys.jsonl");
    std::fs::write(&file, "{\"key\":\"k\",\"value\":\"v\"}\n").unwrap();
    let mut import = Command::new(binary());
    import.arg("import").arg(file).args(["--level", "local", "--addr", &other.addr()]);
    let mut import = import.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(import.stderr.take().unwrap()).lines().map(Result::unwrap);
    let warning = lines.find(|line| line.contains("retrying")).unwrap();
    assert!(warning.contains("the site us has no replicas"), "{warning}");
    succeed(&first[0], "cluster set-replicas 1 --site us --yes");
    let rest: Vec<String> = lines.collect();
    assert!(import.wait().unwrap().success(), "{rest:?}");
    assert_eq!(other.resp().say("GET k").bytes(), b"v");
}

#[test]
fn status_names_a_site_without_a_majority_and_warns_of_it_beforehand() {
    let first = Node::cluster(3, &SMALL);
    let [_one, mut two] = ["us1", "us2"].map(|name| join(name, &first[0], &["--site", "us"]));
    wait_for_status(&first[0], "the joins", |it| it["members"].get(4).is_some());
    for name in ["us1", "us2"] {
        wait_for_status(&first[0], name, |it| member(it, name)["reachable"] == true);
    }
    succeed(&first[0], "cluster set-replicas 2 --site us --yes");
    settle(&first[0], 5);
    assert!(succeed(&first[0], "status").contains("one failed node stops level local in site us"));
    succeed(&first[0], "status --check --all-sites");

    two.kill();
    wait_until_missed(&first[0], "us2");
    assert!(succeed(&first[0], "status --check").contains("site us has no majority of its own"));
    refuse(&first[0], "status --check --all-sites", "site us has no majority of its own");
}
