//! The `cluster` commands: plans, confirmation, refusals, and the advice that they give.

use serde_json::{Value, json};

use super::seeds::wait_for_detail;
use super::tools::{
    SMALL, assert_filled, fill, join, member, refuse, run, settle, succeed, wait_for_status,
    wait_until_missed,
};
use crate::harness::{Node, cli, cli_with_input, printed, skip_if_small};

#[test]
fn a_change_shows_its_plan_and_needs_a_confirmation() {
    let first = Node::cluster(1, &SMALL).remove(0);
    fill(&first, 100);
    assert!(succeed(&first, "status").contains("only 1 copy of each key"));
    refuse(&first, "cluster remove n1 --yes", "last copy");
    refuse(&first, "cluster remove n9 --yes", "no member is named n9; the members are n1");
    refuse(&first, "cluster cancel --yes", "no change");
    let second = join("n2", &first, &["--auto-join", "false", "--zone", "b"]);
    second.wait_ready();
    let status = wait_for_status(&first, "n2", |status| member(status, "n2")["ring"] == "standby");
    refuse(&first, "cluster wait --nodes 2 --timeout 1", "peerage cluster add n2");

    let addr = first.addr();
    let dry_run = cli(&["cluster", "add", "n2", "--dry-run", "--addr", &addr]);
    let reply: Value = serde_json::from_slice(&dry_run.stdout).unwrap();
    let plan = &reply["plan"];
    assert_eq!(reply["applied"], false);
    assert_eq!([&plan["moves"], &plan["copies"], &plan["zones"]], [32, 2, 2], "{plan}");
    assert!((50_000..150_000).contains(&plan["bytes"].as_u64().unwrap()), "{plan}");
    let add = ["cluster", "add", "n2", "--addr", &addr, "-o", "table"];
    for (input, code) in [("", 2), ("\n", 1), ("no\n", 1)] {
        let output = cli_with_input(&add, input.as_bytes());
        assert_eq!(output.status.code(), Some(code), "{}", printed(&output));
        assert!(printed(&output).contains("moves: 32 partition replicas"), "{}", printed(&output));
    }
    assert_eq!(first.status()["epoch"], status["epoch"]);
    assert!(cli_with_input(&add, b"y\n").status.success());
    let status = settle(&first, 2);
    assert_eq!([&status["copies"], &status["zones"]], [2, 2], "{status:#}");
    assert!(succeed(&first, "cluster add n2").contains("Nothing to do"));

    succeed(&first, "cluster set-replicas 1 --yes");
    let status = settle(&first, 2);
    assert_eq!([&status["replicas"], &member(&status, "n2")["partitions"]], [1, 16], "{status:#}");
    assert_filled(&second, 100);
}

#[test]
fn a_stuck_change_says_what_it_waits_for_refuses_others_and_can_be_cancelled() {
    if skip_if_small() {
        return;
    }
    let mut nodes = Node::cluster(3, &[&SMALL[..], &["--sync-bytes-per-s", "65536"]].concat());
    fill(&nodes[0], 1_000);
    let mut twin = Node::new("n2");
    twin.seed(nodes[0].cluster_port);
    twin.options(&["--replace"]);
    let printed = twin.start_and_fail();
    assert!(printed.contains("n2 is alive"), "{printed}");

    let mut fourth = join("n4", &nodes[0], &[]);
    wait_for_status(&nodes[0], "the join", |status| status["change"]["phase"] == "copying");
    fourth.kill();
    wait_for_status(&nodes[0], "the obstacle", |it| it["waits_for"].to_string().contains("n4"));
    let shown = succeed(&nodes[0], "status");
    assert!(shown.contains("change: n4 joins") && shown.contains("waiting: n4"), "{shown}");
    refuse(&nodes[0], "cluster wait --timeout 1", "n4 cannot be reached");
    refuse(&nodes[0], "cluster remove n2 --yes", "another change is under way");
    refuse(&nodes[0], "cluster set-replicas 2 --yes", "peerage cluster cancel");
    succeed(&nodes[0], "cluster cancel --yes");
    let status = wait_for_status(&nodes[0], "the cancellation", |it| it["settled"] == true);
    assert_eq!(member(&status, "n4")["ring"], "standby");

    succeed(&nodes[0], "cluster remove n4 --yes");
    settle(&nodes[0], 3);
    nodes[2].kill();
    wait_until_missed(&nodes[0], "n3");
    succeed(&nodes[0], "cluster remove n3 --yes");
    let status = settle(&nodes[0], 2);
    assert_eq!(status["members"].as_array().unwrap().len(), 2, "{status:#}");
    assert_filled(&nodes[1], 1_000);
}

#[test]
fn wait_fails_while_any_member_is_down_and_a_minority_confirms_nothing() {
    let mut nodes = Node::cluster(3, &SMALL);
    succeed(&nodes[0], "bucket create carts");
    nodes[2].kill();
    wait_until_missed(&nodes[0], "n3");
    refuse(&nodes[0], "cluster wait --timeout 2", "n3 cannot be reached");
    // A command that finds nothing to do still decides an epoch, which voids any vote on n3.
    for line in ["cluster set-replicas 3", "bucket create carts", "policy set cart/ none"] {
        let before = nodes[0].status()["epoch"].as_u64();
        succeed(&nodes[0], line);
        wait_for_status(&nodes[0], line, |status| status["epoch"].as_u64() > before);
    }

    nodes[1].kill();
    wait_until_missed(&nodes[0], "n2");
    for line in ["cluster set-replicas 3", "cluster cancel --yes"] {
        refuse(&nodes[0], line, "2 of the 3 voters must agree");
    }
    let create = json!({"cmd": "BUCKET_CREATE", "bucket": "carts", "timeout_ms": 200});
    assert_eq!(nodes[0].json().call(&create)["code"], "unavailable");
    nodes[1..].iter_mut().for_each(Node::start);
    assert_eq!(settle(&nodes[0], 3)["copies"], 3);
}

#[test]
fn a_wiped_node_whose_seeds_are_no_help_waits_and_its_advice_works() {
    let mut nodes = Node::cluster(3, &SMALL);
    fill(&nodes[0], 20);
    nodes[2].kill();
    // Members dial its address, and it names only itself.
    let mut wiped = Node::new("n3");
    (wiped.port, wiped.cluster_port) = (nodes[2].port, nodes[2].cluster_port);
    wiped.options(&["--seed", &format!("localhost:{}", wiped.cluster_port)]);
    wiped.options(&["--bootstrap-expect", "1"]);
    wiped.start();
    wait_for_detail(&wiped, "restart it with --replace");
    wiped.stop();
    let mut misnamed = Node::new("n7");
    misnamed.seed(nodes[0].cluster_port);
    misnamed.options(&["--replace"]);
    let printed = misnamed.start_and_fail();
    assert!(
        printed.contains("no member is named n7") && printed.contains("omit --replace"),
        "{printed}"
    );
    wiped.options(&["--replace"]);
    wiped.start();
    assert_eq!(settle(&wiped, 3)["copies"], 3);
    assert_filled(&wiped, 20);
}

#[test]
fn changes_need_an_admin_and_well_formed_arguments() {
    let mut node = Node::new("n1");
    let file = node.data.with_extension("tokens");
    let file = file.to_str().unwrap();
    let [writer, admin] = ["write", "admin"].map(|role| {
        let output = cli(&["token", "create", role, "--role", role, "--tokens-file", file]);
        assert!(output.status.success(), "{}", printed(&output));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    });
    node.options(&["--tokens-file", file, "--partitions", "16"]);
    node.start();
    wait_for_status(&node, "the node to listen", |reply| reply["code"] == "not_authenticated");
    assert!(printed(&run(&node, "cluster wait")).contains("PEERAGE_TOKEN"));
    let mut client = node.json();
    client.call(&json!({"cmd": "AUTH", "token": writer}));
    let reply = client.call(&json!({"cmd": "CLUSTER_SET_REPLICAS", "replicas": 2}));
    assert_eq!(reply["code"], "not_permitted", "{reply}");
    client.call(&json!({"cmd": "AUTH", "token": admin}));
    let requests = [
        (json!({"cmd": "CLUSTER_ADD"}), json!("bad_request")),
        (json!({"cmd": "CLUSTER_REMOVE", "node": 2}), json!("bad_request")),
        (json!({"cmd": "CLUSTER_CANCEL", "dry_run": "yes"}), json!("bad_request")),
        (json!({"cmd": "CLUSTER_SET_REPLICAS", "replicas": 8}), json!("bad_replicas")),
        (json!({"cmd": "STATUS"}), Value::Null),
        (json!({"cmd": "CLUSTER_FORCE_REMOVE", "nodes": []}), json!("unknown_member")),
        (json!({"cmd": "cluster_set_replicas", "replicas": 2}), Value::Null),
        (json!({"cmd": "PING"}), Value::Null),
    ];
    // Pipelined, and answered in order.
    for (request, _) in &requests {
        client.send(format!("{request}\n").as_bytes());
    }
    for (request, code) in requests {
        let reply = client.reply();
        assert_eq!(reply["code"], code, "{request}: {reply}");
    }
}

#[test]
fn nodes_join_leave_and_are_replaced_at_the_prompt_of_dev() {
    if skip_if_small() {
        return;
    }
    let script = "set k v\njoin\njoin\nreplace 2\nkill 2\nreplace 2\nremove 1\nstatus\n@2 get k\n";
    let output = cli_with_input(&["dev", "--nodes", "1", "--port", "0"], script.as_bytes());
    let printed = printed(&output);
    assert!(output.status.success(), "{printed}");
    let expected = [
        "n3 has joined",
        "only a killed node can be replaced",
        "n2 is replaced; data on 3 nodes, 3 copies",
        "n1 is removed; data on 2 nodes",
        "get k\nv\n",
    ];
    assert!(expected.iter().all(|text| printed.contains(text)), "{printed}");
}
