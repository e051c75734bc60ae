//! Settings, secret and token files as people write them, reloading, and output for spreadsheets.

use std::fs;
use std::process::Command;

use serde_json::json;

use crate::harness::{Node, binary, cli, expect_exit, folder, has, run, wait_for};

#[test]
fn config_shows_units_and_the_home_directory_resolved_as_a_file_that_reads_back() {
    let folder = folder();
    let (home, file) = (folder.path(), folder.path().join("node.toml"));
    let config = |action: &str, flags: &[&str]| {
        let mut command = Command::new(binary());
        command.args(["config", action, "--config=~/node.toml"]).args(flags);
        command.env("HOME", home).env("PEERAGE_AUTH_MS", "2s").output().unwrap()
    };
    let text = "\u{feff}data_dir = \"~/data\"\r\nmemory_bytes = \"1GiB\"\r\nunread_ms = \"1min\"";
    fs::write(&file, text).unwrap();
    let shown = expect_exit(0, &config("show", &["--segment-bytes", "2MiB"]));
    has(&shown, &format!("data_dir = \"{}/data\"\n", home.display()));
    for line in [
        "memory_bytes = 1073741824",
        "unread_ms = 60000",
        "auth_ms = 2000",
        "segment_bytes = 2097152",
    ] {
        has(&shown, &format!("\n{line}\n"));
    }
    fs::write(&file, &shown).unwrap();
    assert_eq!(expect_exit(0, &config("check", &[])), format!("# the settings are valid\n{shown}"));
    assert!(!home.join("data").exists());
    has(
        &expect_exit(2, &config("check", &["--memory-bytes", "1MB"])),
        "memory-bytes must be at least",
    );
    has(&expect_exit(2, &config("check", &["--host", "10.0.0.1"])), "cluster secret");
    has(&expect_exit(2, &config("check", &["--tokens-file=~/none"])), "cannot read");
    fs::write(&file, "memory_bytes = \"lots\"").unwrap();
    has(
        &expect_exit(2, &config("show", &[])),
        "memory_bytes = \"lots\": expected a number of bytes",
    );
}

#[test]
fn files_from_windows_are_read_and_sighup_adds_and_revokes_tokens() {
    let folder = folder();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (tokens, secret, token_file) = (path("tokens"), path("secret"), path("token"));
    let create = |name: &str| {
        let output = cli(&["token", "create", name, "--tokens-file", &tokens]);
        expect_exit(0, &output);
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let save_on_windows =
        |path: &str, text: &str| fs::write(path, format!("\u{feff}{}", text.trim()));
    let first = create("first");
    save_on_windows(&tokens, &fs::read_to_string(&tokens).unwrap()).unwrap();
    save_on_windows(&secret, &expect_exit(0, &cli(&["secret"]))).unwrap();
    save_on_windows(&token_file, &format!("# for tests\r\n{first}")).unwrap();
    let mut node = Node::new("n1");
    node.options(&["--tokens-file", &tokens, "--cluster-secret-file", &secret]);
    node.start();
    let set = || run(&node, &["set", "k", "v", "--token-file", &token_file]);
    wait_for("the node", || set().status.success().then_some(()));
    let reload = |logged: &str| {
        node.signal("-HUP");
        wait_for(logged, || node.printed().contains(logged).then_some(()));
    };
    let log_in = |token: &str| {
        let mut client = node.json();
        assert_eq!(client.call(&json!({"cmd": "AUTH", "token": token}))["ok"], true);
        client
    };
    let (mut old, get) = (log_in(&first), json!({"cmd": "GET", "key": "k"}));

    let second = create("second");
    reload("tokens reloaded: 2; node=n1");
    let mut new = log_in(&second);
    let both = fs::read_to_string(&tokens).unwrap();
    fs::remove_file(&tokens).unwrap();
    reload("the old tokens stay valid");
    assert_eq!(old.call(&get)["value"], "v");

    fs::write(&tokens, both.lines().last().unwrap()).unwrap();
    reload("tokens reloaded: 1");
    assert!(old.try_call(&get).is_none_or(|reply| reply["ok"] == false));
    assert_eq!(new.call(&get)["value"], "v");
    has(&expect_exit(1, &set()), "the token is not valid");
    fs::write(&token_file, format!("{first}\n{second}\n")).unwrap();
    has(&expect_exit(2, &set()), "has 2 tokens");
}

#[test]
fn oversized_and_endless_files_are_refused() {
    let folder = folder();
    let huge = folder.path().join("huge");
    fs::File::create(&huge).unwrap().set_len(300 << 20).unwrap();
    for line in [
        "config check --config",
        "config check --tokens-file",
        "config check --cluster-secret-file",
        "dev --port 0 --config",
        "get k --addr 127.0.0.1:0 --token-file",
        "get k --addr 127.0.0.1:0 --session-file",
        "get k --addr 127.0.0.1:0 --tls-ca-file",
    ] {
        for file in [huge.to_str().unwrap(), "/dev/zero"] {
            let arguments: Vec<_> = line.split(' ').chain([file]).collect();
            has(&expect_exit(2, &cli(&arguments)), "it is larger than");
        }
    }
}

#[test]
fn every_line_counts_whatever_the_file_was_saved_as() {
    let folder = folder();
    let file = folder.path().join("file");
    let check = |code, flag, bytes: &[u8]| {
        fs::write(&file, bytes).unwrap();
        expect_exit(code, &cli(&["config", "check", flag, file.to_str().unwrap()]))
    };
    let little = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let big = |text: &str| text.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>();
    let forms = |old: &str, new: &str| {
        [
            little(&format!("\u{feff}{old}\r\n{new}\r\n")),
            big(&format!("\u{feff}{old}\n{new}")),
            format!("# May\r{old} # in use\r{new}\n").into(),
        ]
    };
    for bytes in forms("zone = '\u{4e0a}'", "log_level = 'INFO'") {
        let shown = check(0, "--config", &bytes);
        has(&shown, "zone = \"\u{4e0a}\"");
        has(&shown, "log_level = \"info\"");
    }
    let mixed = [b"port = 1\n".into(), little("zone = 'a'\r\n")].concat();
    has(&check(2, "--config", &mixed), "save it as UTF-8");
    has(&check(2, "--config", b"port = 1\nport = 2\n"), "keep only one");
    let [old, new, third] = ["a", "b", "c"].map(|digit| digit.repeat(64));
    for bytes in forms(&format!("{old} read #1"), &format!("{new} write app")) {
        fs::write(&file, bytes).unwrap();
        let listed = cli(&["token", "list", "--tokens-file", file.to_str().unwrap()]);
        assert_eq!(expect_exit(0, &listed), "read #1\nwrite app\n");
    }
    let secrets = "--cluster-secret-file";
    check(0, secrets, format!("# {third}\n{old}{new}\n").as_bytes());
    has(&check(2, secrets, format!("{old} # May{new}\n").as_bytes()), "a line of its own");
    // The refusal of a third secret shows that each one was read.
    for bytes in forms(&old, &format!("{new}{third}")) {
        has(&check(2, secrets, &bytes), "contains 3 cluster secrets");
    }
}

#[test]
fn csv_keeps_a_number_and_makes_text_of_a_formula() {
    let node = Node::cluster(1, &[]).remove(0);
    let scan = |format| run(&node, &["scan", "--values", "-o", format]);
    expect_exit(0, &run(&node, &["set", "k", "-5"]));
    assert_eq!(expect_exit(0, &scan("csv")), "key,value,encoding\nk,-5,\n");
    expect_exit(0, &run(&node, &["set", "k", "=1+1"]));
    assert_eq!(expect_exit(0, &scan("csv")), "key,value,encoding\nk,'=1+1,apostrophe\n");
    assert_eq!(expect_exit(0, &scan("excel")), "\u{feff}key,value,encoding\r\nk,'=1+1,\r\n");
}
