//! `import` from files and from a KV Database, and what `export` says it leaves out.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value as JsonValue, json};

use crate::harness::{Node, Value, binary, cli_with_input, expect_exit, folder, has, run};

fn import(node: &Node, bytes: impl AsRef<[u8]>, flags: &[&str]) -> Output {
    let folder = folder();
    let file = folder.path().join("input");
    fs::write(&file, bytes).unwrap();
    run(node, &[&["import", file.to_str().unwrap()], flags].concat())
}

fn get(node: &Node, bucket: &str, key: &str) -> JsonValue {
    node.json().call(&json!({"cmd": "GET", "bucket": bucket, "key": key}))
}

#[test]
fn files_of_every_kind_are_stored_with_their_ttls_in_their_buckets() {
    let node = Node::cluster(1, &[]).remove(0);
    expect_exit(0, &run(&node, &["bucket", "create", "carts"]));
    let wide = "\u{feff}{\"key\":\"wide\",\"value\":\"\u{e9}\"}\r\n".encode_utf16();
    expect_exit(0, &import(&node, wide.flat_map(u16::to_le_bytes).collect::<Vec<_>>(), &[]));
    expect_exit(
        0,
        &import(
            &node,
            "[\n{\"key\":1,\"value\":\"\u{e9}\"},{\"key\":2,\"value\":\"\u{e9}\"}]",
            &[],
        ),
    );
    let flags = ["--key-column", "id", "--value-column", "name", "--encoding", "windows-1252"];
    has(
        &expect_exit(0, &import(&node, b"Staff\r\nName;ID\r\n\xe9;table\r\n", &flags)),
        "skipped 1 line",
    );
    let unmarked = "key,value\nunmarked,\u{e9}".encode_utf16().flat_map(u16::to_le_bytes);
    expect_exit(0, &import(&node, unmarked.collect::<Vec<_>>(), &["--encoding", "utf-16le"]));
    for key in ["wide", "unmarked", "1", "2", "table"] {
        assert_eq!(get(&node, "default", key)["value"], "\u{e9}", "{key}");
    }
    let lines = "\u{feff}{\"key\":\"a\",\"value\":1,\"ttl\":\"3600\",\"bucket\":\"carts\"}\n\
                 {\"key\":\"b\",\"value\":2,\"ttl\":-1}\n\
                 {\"key\":\"c\",\"value\":3,\"bucket\":\"none\"}";
    has(&expect_exit(1, &import(&node, lines, &["--bucket", "db1"])), "line 3: no such bucket");
    let (a, b) = (get(&node, "carts", "a"), get(&node, "db1", "b"));
    assert!(a["value"] == "1" && a["expires_ms"].is_u64(), "{a}");
    assert!(b["value"] == "2" && b["expires_ms"].is_null(), "{b}");
    assert_eq!(get(&node, "default", "a")["ok"], false);
}

#[test]
fn nothing_is_stored_of_a_table_that_turns_out_to_be_ambiguous() {
    let node = Node::cluster(1, &[]).remove(0);
    let mut text = String::from("key,value\n");
    (0..5_000).for_each(|row| writeln!(text, "key{row},value of the row {row}").unwrap());
    text.push_str("price,1,5\n");
    let piped = cli_with_input(&["import", "-", "--addr", &node.addr()], text.as_bytes());
    for output in [import(&node, &text, &[]), piped] {
        has(&expect_exit(1, &output), "line 5002: the row has 3 fields");
    }
    assert_eq!(node.resp().say("DBSIZE").int(), 0);
}

#[test]
fn export_fails_if_it_leaves_something_out_and_keeps_the_type_of_a_hash() {
    let node = Node::cluster(1, &[]).remove(0);
    let mut redis = node.resp();
    redis.say("HSET h f v");
    let complete = run(&node, &["export"]);
    assert!(!expect_exit(0, &complete).contains("warning"));
    redis.say("DEL h");
    expect_exit(0, &import(&node, &complete.stdout, &[]));
    assert_eq!(redis.say("HGET h f"), Value::text("v"));
    redis.say("SELECT 2");
    redis.say("SET other v");
    expect_exit(0, &run(&node, &["bucket", "create", "carts", "--allow-mult"]));
    for value in ["milk", "tea"] {
        expect_exit(0, &run(&node, &["set", "cart", value, "--bucket", "carts"]));
    }
    for (command, left_out) in [
        ("export", "the keys of other buckets (carts, db2;"),
        ("export --rdb", "the keys of other buckets (carts;"),
        ("export --bucket carts", "lacks the siblings of 1 key"),
        ("export --rdb --bucket carts", "lacks the siblings of 1 key"),
    ] {
        let mut words: Vec<&str> = command.split(' ').collect();
        has(&expect_exit(1, &run(&node, &words)), left_out);
        words.push("--allow-partial");
        expect_exit(0, &run(&node, &words));
    }
    assert_eq!(run(&node, &["export", "--bucket", "default"]).stdout, complete.stdout);
}

#[test]
fn a_record_whose_time_of_expiry_has_passed_is_skipped() {
    let node = Node::cluster(1, &[]).remove(0);
    let table = |at_ms| format!("key,value,peerage_expires_at_ms\nk,v,{at_ms}\n");
    has(&expect_exit(0, &import(&node, table("1000"), &[])), "skipped 1 record whose TTL");
    // A spreadsheet saves a long number so.
    has(&expect_exit(1, &import(&node, table("9E+12"), &[])), "write all digits");
    assert_eq!(node.resp().say("DBSIZE").int(), 0);
    expect_exit(0, &import(&node, table("1000"), &["--ttl-column", "none"]));
    assert_eq!(node.resp().say("TTL k").int(), -1);
}

#[test]
fn an_export_is_private_replaces_a_file_only_if_asked_and_fails_without_a_reader() {
    let (node, folder) = (Node::cluster(1, &[]).remove(0), folder());
    node.resp().say("SET k v");
    for (name, flag, other) in [
        ("all.jsonl", "--output=jsonl", &b"{\"id\":1}"[..]),
        ("all.csv", "--output=csv", b"key,value\n"),
        ("dump.rdb", "--rdb", &super::fixture("redis-7.4.rdb")),
    ] {
        let file = folder.path().join(name);
        let export =
            |more: &[&str]| run(&node, &[&["export", file.to_str().unwrap(), flag], more].concat());
        fs::write(&file, other).unwrap();
        has(&expect_exit(2, &export(&[])), "--replace");
        assert_eq!(fs::read(&file).unwrap(), other);
        expect_exit(0, &export(&["--replace"]));
        has(&expect_exit(2, &export(&[])), "is not empty, so it was not changed");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    }
    for words in [&["export"][..], &["export", "--rdb"], &["scan"]] {
        let (_, closed) = std::io::pipe().unwrap();
        let mut command = Command::new(binary());
        command.args(words).args(["--addr", &node.addr()]).stdout(closed);
        expect_exit(141, &command.output().unwrap());
    }
}

#[test]
fn an_incomplete_export_leaves_an_earlier_file_as_it_is() {
    let (node, folder) = (Node::cluster(1, &[]).remove(0), folder());
    let file = folder.path().join("out");
    expect_exit(0, &run(&node, &["bucket", "create", "carts"]));
    for bucket in ["default", "carts"] {
        expect_exit(0, &run(&node, &["set", "k", "text", "--bucket", bucket]));
    }
    fs::write(&file, "earlier").unwrap();
    for flags in [&["--json-values", "--bucket", "default"][..], &["--rdb"], &[]] {
        let words = [&["export", file.to_str().unwrap(), "--replace"], flags].concat();
        has(&expect_exit(1, &run(&node, &words)), "out was not replaced");
        assert_eq!(fs::read(&file).unwrap(), b"earlier");
    }
}

#[test]
fn whole_records_keep_their_time_of_expiry_and_ignored_fields_are_listed() {
    let node = Node::cluster(1, &[]).remove(0);
    let at_ms = 32_503_680_000_123_i64;
    for (key, text) in [
        ("a", format!("key,value,peerage_expires_at_ms\na,v,{at_ms}\n")),
        ("b", format!(r#"{{"key":"b","value":"v","peerage_expires_at_ms":{at_ms}}}"#)),
    ] {
        expect_exit(0, &import(&node, text, &["--records", "hash"]));
        assert_eq!(node.resp().say(&format!("PEXPIRETIME {key}")).int(), at_ms);
    }
    let known = r#"{"key":"c","value":["v"],"type":"set","TTL":60,"bucket":"db1"}"#;
    let unknown = r#"{"key":"d","value":"v","tll":60,"type":"user"}"#;
    for text in [format!("{known}\n{unknown}\n"), format!("[{known},{unknown}]")] {
        has(&expect_exit(0, &import(&node, text, &[])), "ignored the fields tll, type;");
    }
    let table = import(&node, "key,name,tll\ne,v,60\n", &["--value-column", "name"]);
    has(&expect_exit(0, &table), "ignored the columns tll;");
}

#[test]
fn an_error_repeats_neither_an_unknown_file_nor_the_url_of_a_server() {
    let node = Node::cluster(1, &[]).remove(0);
    for (output, code, hint) in [
        (import(&node, "\nhunter2\n", &[]), 1, "line 2 is the widest"),
        (run(&node, &["import", "redis://ada:hunter2@127.0.0.1:0"]), 2, "--from"),
    ] {
        let said = expect_exit(code, &output);
        assert!(said.contains(hint) && !said.contains("hunter2"), "{said}");
    }
}

#[test]
fn scan_and_conflicts_list_every_key_unless_a_limit_is_given() {
    let node = Node::cluster(1, &["--durability", "os"]).remove(0);
    expect_exit(0, &run(&node, &["bucket", "set", "default", "--allow-mult"]));
    let mut table = String::from("key,value\n");
    (0..2_200).for_each(|row| writeln!(table, "{},{row}", row % 1_100).unwrap());
    expect_exit(0, &import(&node, table, &["--replace"]));
    let count = |words: &[&str]| run(&node, words).stdout.lines().count();
    assert_eq!([count(&["scan"]), count(&["conflicts"])], [1_100, 2_200]);
    assert!(count(&["scan", "--limit", "10"]) < 100);
}

#[test]
fn ordinary_records_are_stored_whole_and_an_object_member_by_member() {
    let node = Node::cluster(1, &[]).remove(0);
    let lines = "{\"id\": 1, \"name\": \"Ada\", \"ttl\": 5, \"tags\": [1.50], \"none\": null}\n";
    has(&expect_exit(0, &import(&node, lines.repeat(2), &[])), "stored whole as JSON");
    let table = "Id;Name;TTL;Bucket\n2;\"B;\"\"b\";600;x\n";
    expect_exit(0, &import(&node, table, &[]));
    expect_exit(0, &import(&node, lines, &["--key-column", "name", "--records", "hash"]));
    let flags = ["--key-column", "bucket", "--records", "hash", "--ttl-column", "ttl"];
    expect_exit(0, &import(&node, table, &flags));
    has(&expect_exit(1, &import(&node, lines, &[])), "--object");
    expect_exit(0, &import(&node, "{\n\"city\": \"Paris\",\n\"n\": {\"a\": 1}\n}\n", &[]));
    for (key, value) in [
        ("1", r#"{"id":1,"name":"Ada","ttl":5,"tags":[1.50],"none":null}"#),
        ("2", r#"{"Id":"2","Name":"B;\"b","TTL":"600","Bucket":"x"}"#),
        ("Ada", r#"{"id":"1","name":"Ada","tags":"[1.50]","ttl":"5"}"#),
        ("x", r#"{"Bucket":"x","Id":"2","Name":"B;\"b","TTL":"600"}"#),
        ("city", "Paris"),
        ("n", r#"{"a":1}"#),
    ] {
        let found = get(&node, "default", key);
        assert_eq!(found["value"], value);
        assert_eq!(found["type"] == "hash", ["Ada", "x"].contains(&key), "{found}");
        assert_eq!(found["expires_ms"].is_u64(), key == "x", "{found}");
    }
}

#[test]
fn columns_named_ttl_or_bucket_and_quotes_in_tsv_change_nothing_silently() {
    let node = Node::cluster(1, &[]).remove(0);
    let mut redis = node.resp();
    let (table, flags) = ("Key,TTL,Size\nk,300,1\n", ["--value-column", "size"]);
    has(&expect_exit(0, &import(&node, table, &flags)), "1 record will expire");
    assert!(redis.say("TTL k").int() > 0);
    expect_exit(
        0,
        &import(&node, table, &[&flags[..], &["--ttl-column", "none", "--replace"]].concat()),
    );
    assert_eq!(redis.say("TTL k").int(), -1);

    let flags = ["--value-column", "size", "--bucket", "db1"];
    for (cell, bucket, note) in
        [("my.photos", "db1", "ignored the column"), ("db2", "db2", "named a bucket")]
    {
        let table = format!("Bucket,Key,Size\n{cell},a,{bucket}\n");
        has(&expect_exit(0, &import(&node, table, &flags)), note);
        assert_eq!(get(&node, bucket, "a")["value"], bucket);
    }

    for (rows, flags, note, value) in [
        ("q\t\"a\"\n", &[][..], "removed the quotes around 1 cell", "a"),
        ("q\t\"b\"\n", &["--quotes", "literal"], "1 key,", "\"b\""),
        ("q\t\"c\"\nr\t\"To be\" is\n", &[], "quotes in line 3", "\"c\""),
        ("q\t\"d\nr\te\n", &[], "quotes in line 2", "\"d"),
    ] {
        let (addr, text) = (node.addr(), format!("key\tvalue\n{rows}"));
        let output = cli_with_input(
            &[&["import", "-", "--replace", "--addr", &addr], flags].concat(),
            text.as_bytes(),
        );
        has(&expect_exit(0, &output), note);
        assert_eq!(redis.say("GET q"), Value::text(value));
    }
}

#[test]
fn a_gzip_file_is_verified_before_anything_is_stored() {
    let node = Node::cluster(1, &[]).remove(0);
    let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
    let padding = " ".repeat(300_000);
    write!(encoder, "{{\"key\":\"k\",\"value\":\"hello\"}}\n{padding}").unwrap();
    let whole = encoder.finish().unwrap();
    let mut damaged = whole.clone();
    damaged[whole.windows(5).position(|it| it == b"hello").unwrap()] = b'j';
    let (padded, cut) = ([&whole[..], &[0; 512]].concat(), &whole[..whole.len() - 1]);
    for (bytes, cause) in [(cut, "truncated"), (&damaged, "is damaged"), (&padded, "gzip -dc")] {
        let piped = cli_with_input(&["import", "-", "--addr", &node.addr()], bytes);
        for output in [import(&node, bytes, &[]), piped] {
            has(&expect_exit(1, &output), cause);
        }
    }
    assert_eq!(node.resp().say("DBSIZE").int(), 0);
    expect_exit(0, &import(&node, whole, &[]));
    assert_eq!(get(&node, "default", "k")["value"], "hello");
}

#[test]
fn an_export_as_csv_imports_to_the_same_values() {
    let (node, folder) = (Node::cluster(1, &[]).remove(0), folder());
    let mut redis = node.resp();
    redis.call(&[b"SET", b"k", b"a,\"b\"\n"]);
    assert_eq!(
        run(&node, &["export", "-o", "csv"]).stdout,
        b"key,value,peerage_type,peerage_expires_at_ms,encoding\nk,\"a,\"\"b\"\"\n\",,,\n"
    );
    redis.call(&[b"RPUSH", b"list", b"\xff", b"x"]);
    let before = run(&node, &["export"]).stdout;
    let [table, other] = ["all.csv", "all"].map(|it| folder.path().join(it).display().to_string());
    has(&expect_exit(0, &run(&node, &["export", &other, "-o", "csv"])), "holds JSON Lines");
    assert_eq!(fs::read(other).unwrap(), before);
    expect_exit(0, &run(&node, &["export", &table, "-o", "csv"]));
    redis.say("FLUSHDB");
    expect_exit(0, &run(&node, &["import", &table]));
    assert_eq!(run(&node, &["export"]).stdout, before);
}

#[test]
fn every_format_of_export_and_scan_imports_to_the_same_values_types_and_ttls() {
    let node = Node::cluster(1, &[]).remove(0);
    let mut redis = node.resp();
    let texts = [
        "",
        " ",
        "-5",
        "+44 20",
        "'=1",
        "'tis",
        "\t=1;@2\r-3",
        "\u{feff}x",
        "a,\"b\nc,d",
        "\x1b[2J",
    ];
    for bytes in texts.map(str::as_bytes).into_iter().chain([&b"\xf8\0"[..]]) {
        redis.call(&[b"SET", bytes, bytes]);
    }
    for line in ["HSET h a;=b -1", "SADD s a", "RPUSH l b a", "ZADD z -1.5 m", "XADD x 1-1 f v"] {
        redis.say_with_retries(line);
    }
    for key in ["h", "-5"] {
        assert_eq!(redis.say(&format!("EXPIRE {key} 9000")).int(), 1);
    }
    let sorted = |bucket: &str| -> BTreeSet<String> {
        run(&node, &["export", "--bucket", bucket]).stdout.lines().map(Result::unwrap).collect()
    };
    let exports = ["export", "export -o csv", "export -o excel"].map(String::from);
    let scans = ["json", "jsonl", "csv", "excel"].map(|it| format!("scan --values -o {it}"));
    let expected = sorted("default");
    assert_eq!(expected.len(), 16);
    assert_eq!(expected.iter().filter(|line| line.contains("expires_at_ms")).count(), 2);
    for (number, command) in (1..).zip(exports.iter().chain(&scans)) {
        let written = run(&node, &command.split(' ').collect::<Vec<_>>()).stdout;
        let bucket = format!("db{number}");
        let printed = expect_exit(0, &import(&node, written, &["--bucket", &bucket]));
        assert!(!printed.contains("import: warning"), "{printed}");
        assert_eq!(sorted(&bucket), expected, "{command}");
    }
    let excel = "\u{feff}key,value,encoding\r\nk,'=1,\r\n";
    expect_exit(0, &import(&node, excel, &["--apostrophes", "keep"]));
    assert_eq!(redis.say("GET k"), Value::text("'=1"));
    // An apostrophe is data unless the row's encoding says otherwise.
    expect_exit(0, &import(&node, "key,value,peerage_type,encoding\nplain,'=1,,\n", &[]));
    assert_eq!(redis.say("GET plain"), Value::text("'=1"));
}

#[test]
fn the_parts_that_scan_prints_become_one_collection() {
    let node = Node::cluster(1, &[]).remove(0);
    for (key, header, line) in [
        ("j", "", r#"{"key":"j","value":"[\"N\"]","collection":"list","peerage_part":"N of 2"}"#),
        ("c", "key,value,peerage_type,peerage_part,encoding", r#"c,"[""N""]",list,N of 2,"#),
    ] {
        let text = [header, &line.replace('N', "1"), &line.replace('N', "2")].join("\n");
        assert!(!expect_exit(0, &import(&node, text, &[])).contains("same key"));
        assert_eq!(get(&node, "default", key)["value"], r#"["1","2"]"#);
    }
}

#[test]
fn rows_that_share_a_key_or_that_a_quote_joins_are_reported() {
    let node = Node::cluster(1, &[]).remove(0);
    let tabs = "key\tvalue\na\t\"Heroes\nb\tx\nc\t12\"\n";
    has(&expect_exit(1, &import(&node, tabs, &[])), "line 2: a quote joins lines");
    assert_eq!(node.resp().say("DBSIZE").int(), 0);
    has(&expect_exit(0, &import(&node, tabs, &["--quotes", "literal"])), "3 keys");
    has(
        &expect_exit(0, &import(&node, tabs.replace('\t', ","), &["--replace"])),
        "line 2, a quote joins",
    );
    let printed = expect_exit(0, &import(&node, "id,item\n7,tea\n8,jam\n7,milk\n7,bread\n", &[]));
    has(&printed, "2 records replaced an earlier one with the same key, first in line 4 (7), 5");
    let sound = "key\tvalue\tbucket\na\t\"two\nlines\"\tdb1\na\tx\tdb2\n";
    assert!(!expect_exit(0, &import(&node, sound, &[])).contains("import: warning"));
}

#[test]
fn a_kv_database_is_copied_by_keys_and_get() {
    let node = Node::cluster(1, &[]).remove(0);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("kvdb://{}", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        let (stream, _) = listener.accept().unwrap();
        for line in BufReader::new(&stream).lines() {
            let request: JsonValue = serde_json::from_str(&line.unwrap()).unwrap();
            let reply =
                match (request["cmd"].as_str().unwrap(), request["key"].to_string().as_str()) {
                    ("KEYS", _) => r#"{"ok": true, "keys": ["caf\u00e9", "gone", 7]}"#,
                    ("GET", "\"caf\u{e9}\"") => r#"{"ok": true, "value": "text"}"#,
                    ("GET", "7") => r#"{"ok": true, "value": {"n": [1.50, null]}}"#,
                    _ => r#"{"ok": false, "error": "Key not found"}"#,
                };
            writeln!(&stream, "{reply}").unwrap();
        }
    });
    let printed =
        expect_exit(0, &run(&node, &["import", "--from", &url, "--verify", "-o", "jsonl"]));
    for part in ["\"stored\":2,", "3 keys in the source, 2 read, 2 in", "2 keys: 0 differences"] {
        has(&printed, part);
    }
    server.join().unwrap();
    assert_eq!(get(&node, "default", "caf\u{e9}")["value"], "text");
    assert_eq!(get(&node, "default", "7")["value"], "{\"n\":[1.50,null]}");
    has(&expect_exit(1, &run(&node, &["import", "--from", &url])), "Nothing was stored");
}
