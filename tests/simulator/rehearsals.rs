//! `peerage sim` with a user's own commands and recordings, and `sim what-if`.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{cli, folder, printed};

const CELERY: &str = include_str!("../fixtures/traffic/celery.monitor");
/// The first lines of every scenario. Few partitions keep the runs short.
const HEAD: &str = "name = 'test'\ncluster.partitions = 16\n";
const TWO_SITES: &str = "site = [{name = 'eu', nodes = ['n1', 'n2']}, \
                         {name = 'us', nodes = ['n3'], latency = '20ms'}]\n";
/// Lets a site go on without the other.
const LOCAL: &str = "cluster.level = 'local'\n";

/// Runs `sim WORDS FILE`, which must end with `code`. Returns stdout, or for code 2 the error.
fn sim(code: i32, words: &str, scenario: &str, traffic: Option<&str>) -> String {
    let folder = folder();
    let write = |name: &str, text: &str| {
        fs::write(folder.path().join(name), text).expect("a file can be written");
        folder.path().join(name).display().to_string()
    };
    let file = write("s.toml", &format!("{HEAD}{scenario}"));
    let traffic = traffic.map(|text| format!("--traffic={}", write("t.txt", text)));
    let words: Vec<&str> = ["sim"]
        .into_iter()
        .chain(words.split(' '))
        .chain([file.as_str()])
        .chain(traffic.as_deref())
        .collect();
    let output = cli(&words);
    assert_eq!(output.status.code(), Some(code), "{scenario}: {}", printed(&output));
    String::from_utf8(if code == 2 { output.stderr } else { output.stdout }).expect("it is text")
}

fn run(scenario: &str, traffic: Option<&str>) -> Value {
    serde_json::from_str(&sim(0, "run -o json", scenario, traffic)).expect("it is JSON")
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().expect("it is a list").iter()
}

fn column(list: &Value, name: &str) -> Value {
    items(list).map(|it| it[name].clone()).collect()
}

fn number(value: &Value) -> u64 {
    value.as_u64().expect("it is a number")
}

#[test]
fn any_command_runs_and_its_reply_is_checked() {
    let scenario = r#"duration = "3s"
bucket = [{name = "one", single_partition = true}]
expect = [{check = "siblings", key = "n:1", values = ["5"]}]
step = [
  {at = "0s", client = "a", command = 'HSET h f "x\r\ny"', reply = 1},
  {at = "0s", client = "a", command = "HMGET h f g", reply = ["x\r\ny", false]},
  {at = "0s", client = "a", command = "INCR h", error = "WRONGTYPE"},
  {at = "0s", client = "a", command = "SELECT 2"},
  {at = "0s", client = "a", command = "EXISTS h", via = "n3", reply = 0},
  {at = "0s", command = ["MULTI", "INCR a", "INCR b", "EXEC"], reply = [1, 1]},
  {at = "0s", command = ["MULTI", "INCR a", "INCR b", "EXEC"], bucket = "one", reply = [1, 1]},
  {at = "0s", command = "EVAL 'return ARGV[1] * 2' 0 21", reply = 42},
  {at = "0s", command = "BLPOP q 0", reply = ["q", "job"]},
  {at = "0s", command = "BLPOP never 0"},
  {at = "1s", command = "RPUSH q job"},
  {rate = 10, for = "1s", command = "INCR n:${n%2}", expect = "ok"},
  {every = "1s", command = "BF.EXISTS filter a"},
]"#;
    let seen = &run(scenario, None)["clients"];
    assert_eq!((number(&seen["total"]["ok"]), number(&seen["total"]["error"])), (19, 4));
    assert_eq!(seen["unsupported"], json!({"BF.EXISTS": 3}));
    assert_eq!(column(&seen["values"], "key"), json!(["a", "b", "h", "n:0", "n:1", "a", "b"]));
    let text = sim(1, "run", &scenario.replace("42", "43").replace("\"5\"", "\"6\""), None);
    for part in ["line 14: expected 43 from EVAL", "expected exactly 6", "still waited"] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn typed_steps_report_the_same_with_and_without_the_prefix_of_the_log() {
    let steps = "duration = '9s'
step = [
  {at = '0s', do = 'partition', groups = [['eu'], ['us']], for = '8s'},
  {at = '3s', do = 'set', client = 'bob', via = 'us', key = 'basket', value = 'milk'},
  {at = '4s', do = 'incr', client = 'bob', via = 'us', key = 'log:hits', expect = 'refused'},
  {at = '5s', do = 'set', client = 'ann', via = 'eu', key = 'basket', value = 'tea'},
  {at = '6s', do = 'incr', client = 'ann', via = 'eu', key = 'log:hits', expect = ['1']},
]";
    let folder = folder();
    let report = folder.path().join("run.json");
    for steps in [steps, &steps.replace("log:", "")] {
        let text = sim(
            0,
            &format!("run --json {}", report.display()),
            &format!("{LOCAL}{TWO_SITES}{steps}"),
            None,
        );
        assert!(text.lines().any(|it| it.contains("hits") && it.contains("refused")), "{text}");
        let report: Value = serde_json::from_slice(&fs::read(&report).unwrap()).unwrap();
        let seen = &report["clients"];
        assert_eq!(column(&seen["requests"], "outcome"), json!(["ok", "refused", "ok", "ok"]));
        assert_eq!(column(&seen["values"], "values"), json!([["tea", "milk"], ["1"]]));
        assert_eq!(report["key"], "basket");
        for request in items(&seen["requests"]) {
            let rows = &report["diagrams"][request["id"].to_string()]["rows"];
            let ask = items(rows).find(|it| it["title"] == request["request"]).unwrap();
            assert_eq!(ask["tone"], request["outcome"]);
        }
    }
}

#[test]
fn a_conditional_set_is_counted_apart_from_a_plain_one() {
    let scenario = "duration = '1s'
step = [{at = '0s', command = 'SET k a'}, {at = '0.5s', command = 'SET k b IFEQ a'}]";
    let seen = &run(scenario, None)["clients"];
    assert_eq!(column(&seen["requests"], "command"), json!(["SET", "SET IFEQ"]));
}

#[test]
fn each_fault_ends_at_its_own_time() {
    let scenario = "duration = '22s'
step = [
  {at = '1s', do = 'partition', groups = [['n1'], ['n2', 'n3']], for = '12s'},
  {at = '2s', do = 'one_way', from = 'n2', to = 'n3', for = '1s'},
  {at = '17s', do = 'crash', node = 'n2', for = '2s'},
  {rate = 5, command = 'INCR hits', via = 'n1'},
  {rate = 5, command = 'PING', via = 'n2'},
]";
    let seen = &run(scenario, None)["clients"];
    let seconds =
        |name| items(&seen["outages"]).map(|it| number(&it[name]) / 1_000_000).collect::<Vec<_>>();
    assert_eq!(seconds("from_us"), [1, 17]);
    assert!(matches!(seconds("span_us")[..], [11..=14, 2]), "{}", seen["outages"]);
    let count = |outcome: &str| {
        items(&seen["requests"])
            .filter(|it| it["command"] == "INCR" && it["outcome"] == outcome)
            .count()
    };
    let hits: usize = seen["values"][0]["values"][0].as_str().unwrap().parse().unwrap();
    assert!((count("ok")..=count("ok") + count("unknown")).contains(&hits));
}

#[test]
fn an_outage_ends_when_its_clients_fail_over_to_another_site() {
    let steps = "duration = '9s'
step = [
  {rate = 30, command = 'GET k'},
  {at = '1s', do = 'pause', node = 'us', for = '1s'},
  {at = '1.5s', do = 'crash', node = 'us', for = '6s'},
]";
    let seen = &run(&format!("{TWO_SITES}{steps}"), None)["clients"];
    assert_eq!(column(&seen["outages"], "site"), json!(["us"]));
    assert!(number(&seen["outages"][0]["span_us"]) < 1_000_000, "{}", seen["outages"]);
}

#[test]
fn a_success_in_another_bucket_does_not_end_an_outage() {
    let steps = "duration = '20s'
bucket = [{name = 'db1', evict = true}]
step = [
  {rate = 5, command = 'SET a${n} v', via = 'us', expect = 'ok'},
  {rate = 5, command = 'SET b${n} v', via = 'us', database = 1},
  {at = '2s', do = 'partition', groups = [['eu'], ['us']], for = '15s'},
]";
    let outages = &run(&format!("{LOCAL}{TWO_SITES}{steps}"), None)["clients"]["outages"];
    assert_eq!(column(outages, "command"), json!(["SET"]));
    assert!(matches!(number(&outages[0]["span_us"]) / 1_000_000, 13..=17), "{outages}");
}

#[test]
fn an_outage_of_some_keys_is_reported_whole() {
    let scenario = "nodes = 5
duration = '20s'
step = [
  {rate = 10, command = 'INCR k${n%20}'},
  {at = '2s', do = 'crash', node = 'n1', for = '15s'},
  {at = '2s', do = 'crash', node = 'n2', for = '15s'},
]";
    let outages = &run(scenario, None)["clients"]["outages"];
    assert!(matches!(number(&outages[0]["span_us"]) / 1_000_000, 12..=17), "{outages}");
}

#[test]
fn what_if_says_what_stops_and_what_only_one_site_has() {
    let steps = "duration = '12s'
zone = [{name = 'a', nodes = ['n1']}]
step = [
  {rate = 2, command = 'SET k${n} v', via = 'us'},
  {rate = 2, command = 'INCR hits', via = 'us', expect = 'ok'},
]";
    let text = sim(0, "what-if -o json", &format!("{LOCAL}{TWO_SITES}{steps}"), None);
    let cases = &serde_json::from_str::<Value>(&text).unwrap()["cases"];
    let names = "no fault,node n1 down,node n2 down,node n3 down,zone eu/a down,site eu down,\
                 site us down,cut eu | us,rolling restart,node n1 slow,node n2 slow,node n3 slow";
    let pairs = [(1, 2), (2, 3), (3, 1)].into_iter().flat_map(|(one, other)| {
        [format!("n{one} down, n{other} slow"), format!("nodes n{one} and n{other} down")]
    });
    let names = names.split(',').map(String::from).chain(pairs);
    assert_eq!(column(cases, "fault"), names.collect::<Value>());
    assert!(number(&cases[11]["slowest_us"]) > number(&cases[0]["slowest_us"]), "{text}");
    assert_eq!(cases[0]["ok"], 48);
    assert_eq!(cases[6]["stops"].as_array().unwrap().len(), 2);
    for case in [&cases[5], &cases[7]] {
        assert_eq!(column(&case["stops"], "command"), json!(["INCR"]));
    }
    assert_eq!((&cases[5]["only_on"], &cases[7]["only_on"]), (&json!({}), &json!({"us": 12})));
    assert!(items(cases).all(|it| it["lost_writes"] == 0));

    // Those twelve keys are really gone if the site is destroyed at that moment.
    let steps = "duration = '9s'
step = [
  {rate = 2, for = '8s', command = 'SET k${n} v', via = 'us', expect = 'ok'},
  {at = '2s', do = 'partition', groups = [['eu'], ['us']]},
  {at = '8s', do = 'lose_site', node = 'us'},
]";
    let seen = &run(&format!("{LOCAL}{TWO_SITES}{steps}"), None)["clients"];
    assert_eq!((number(&seen["keys"]), number(&seen["lost_writes"])), (4, 12));
}

#[test]
fn a_transaction_across_partitions_needs_a_majority() {
    // It writes no key of its home partition, so only intents hold it when it is acknowledged.
    let steps = "duration = '12s'
step = [{rate = 1, command = ['MULTI', 'GET a', 'INCR b', 'INCR c', 'EXEC'], via = 'eu'}]";
    let text = sim(0, "what-if -o json", &format!("{TWO_SITES}{steps}"), None);
    let cases = &serde_json::from_str::<Value>(&text).unwrap()["cases"];
    let case = |name: &str| items(cases).find(|it| it["fault"] == name).unwrap();
    assert_eq!(case("no fault")["ok"], 12);
    assert_eq!(items(&case("site eu down")["stops"]).count(), 1);
    assert!(number(&case("cut eu | us")["only_on"]["eu"]) >= 3, "{text}");
    assert!(items(cases).all(|it| it["lost_writes"] == 0));
}

#[test]
fn the_traffic_of_celery_replays_through_a_network_partition() {
    let calm = "duration = '12s'
traffic.via = 'n1'
bucket = [{name = 'default', single_partition = true}, {name = 'db1', single_partition = true}]
";
    let seen = &run(calm, Some(CELERY))["clients"];
    assert_eq!(seen["total"]["ok"], seen["total"]["sent"], "{}", seen["groups"]);
    let jobs =
        items(&seen["requests"]).filter(|it| it["command"] == "BRPOP" && it["reply"] != "nil");
    let results = items(&seen["values"]).filter(|it| it["bucket"] == "db1");
    assert_eq!((jobs.count(), results.count()), (20, 20));

    let cut = [calm, "step = [{at = '6s', do = 'partition', groups = [['n2', 'n3']], for = '6s'}]"]
        .concat();
    let (one, other) = (run(&cut, Some(CELERY)), run(&cut, Some(CELERY)));
    assert!(one["hash"].is_string() && one == other);
    assert_eq!(one["clients"]["total"]["sent"], seen["total"]["sent"]);
    let outage = items(&one["clients"]["outages"]).find(|it| it["command"] == "LPUSH").unwrap();
    assert_eq!(outage["ended"], true);
}

#[test]
fn a_recording_is_read_as_people_save_it() {
    let recording = r#"OK
1600000000.000001 [0 127.0.0.1:1] "EXEC"
1600000000.000002 [3 [::1]:2] "AUTH" "secret"
1600000000.000003 [3 [::1]:2] "SET" "k\xff" "\"a\"\n" "EXAT" "1600000600"
1600000000.000004 [3 [::1]:2] "SET" "brief" "v" "PXAT" "1600000000500"
1600000000.000005 [0 unix:/run/r.sock] "BLPOP" "q" "0"
1600000000.100000 [0 unix:/run/r.sock] "EVALSHA" "00ff" "1" "q" "unused"
1600000000.100001 [0 lua] "RPUSH" "q" "one" "two"
1600000000.200000 [0 127.0.0.1:1] "TS.ADD" "t" "*" "1"
"#;
    let plain = run("duration = '1s'", Some(recording));
    let values = json!([
        {"bucket": "db3", "key": "k\\xff", "values": ["\"a\"\\n"]},
        {"bucket": "default", "key": "q", "values": ["[\"two\"]"]},
    ]);
    assert_eq!(plain["clients"]["values"], values);
    assert_eq!(plain["clients"]["unsupported"], json!({"TS.ADD": 1}));
    assert!(!plain.to_string().contains("secret"));
    let cut = |rest| format!("{recording}1600000000.300000 [0 127.0.0.1:1] \"SET\" {rest}");
    let windows = format!("\u{feff}{}", recording.replace('\n', "\r\n"));
    for saved in [&windows, recording.trim_end(), &cut("\"k"), &cut("\"k\"")] {
        assert_eq!(run("duration = '1s'\r\n", Some(saved))["hash"], plain["hash"], "{saved}");
    }
    for (wrong, line) in [(cut("\"k\n"), 10), (recording.replace("[3", "[16"), 3), ("OK".into(), 1)]
    {
        assert!(sim(2, "run", "", Some(&wrong)).contains(&format!("t.txt:{line}: ")), "{wrong}");
    }
}

#[test]
fn expiry_times_are_moved_in_the_repeated_calls_of_a_script() {
    let recording = r#"1600000000.000001 [0 127.0.0.1:1] "EVALSHA" "00ff" "1" "k"
1600000000.000002 [0 lua] "SET" "k" "v" "EXAT" "1600000600"
1600000000.000003 [0 lua] "PEXPIREAT" "k" "1600000002000"
1600000000.500000 [0 127.0.0.1:1] "EXISTS" "k"
1600000003.000000 [0 127.0.0.1:1] "EXISTS" "k"
"#;
    let seen = &run("duration = '4s'", Some(recording))["clients"];
    assert_eq!(column(&seen["requests"], "reply"), json!(["nil", "1", "0"]));
}

#[test]
fn mistakes_in_a_scenario_name_their_line() {
    for (line, expected) in [
        ("step = [{at = '1s', command = 'HGETAL h'}]", "did you mean HGETALL"),
        ("step = [{at = '1s', command = 'HSET h'}]", "wrong number of arguments"),
        ("step = [{at = '1s', command = 'GET \"k'}]", "not closed"),
        ("step = [{at = '1s', command = 'MULTI'}]", "a whole transaction"),
        ("step = [{at = '1s', command = 'GET ${n%0}'}]", "a remainder"),
        ("step = [{at = '1s', command = 'GET k', expect = 'v'}]", "as `reply`"),
        ("step = [{at = '1s', command = 'GET k', bucket = 'b'}]", "no bucket"),
        ("step = [{every = '0s', command = 'GET k'}]", "longer than 0s"),
        ("step = [{rate = 100000, command = 'PING'}]", "at most 250000 requests"),
        ("step = [{at = '1s', do = 'crash', node = 'n1', for = '1h'}]", "the run lasts 30s"),
        ("step = [{at = '1s', do = 'heal', for = '1s'}]", "does not accept `for`"),
        ("site = [{name = 'a', nodes = ['n1', 'n2', 'n3'], replicas = 4}]", "1 to 3"),
        ("bucket = [{name = 'b', convergent = true, linearizable = true}]", "cluster refuses"),
        ("random.clients = 1\nbucket = [{name = 'b'}]", "which line 4 needs"),
    ] {
        let text = sim(2, "run", line, None);
        assert!(text.contains("s.toml:3: ") && text.contains(expected), "{line}: {text}");
    }
}

#[test]
fn a_file_that_is_too_large_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(1 << 32).unwrap();
    for (flag, limit) in [("--", "16 MiB"), ("--traffic", "64 MiB")] {
        let output = cli(&["sim", "run", flag, file.path().to_str().unwrap()]);
        assert_eq!(output.status.code(), Some(2));
        assert!(printed(&output).contains(limit), "{}", printed(&output));
    }
}

#[test]
fn a_log_write_takes_one_round_trip_at_the_leader_and_two_elsewhere() {
    let commands = ["HSET {k}h f v", "INCR {k}n", "DEL {k}h"];
    let requests = ["n1", "n2", "n3"].into_iter().flat_map(|via| commands.map(|it| (via, it)));
    let steps: Vec<String> = (requests.zip(5..))
        .map(|((via, it), at)| format!("{{at = '{at}s', via = '{via}', command = '{it}'}}"))
        .collect();
    // The first write elects the leader.
    let scenario = format!(
        "duration = '15s'\nnetwork.delay = '20ms..20ms'\n\
         step = [{{at = '1s', command = 'INCR {{k}}n'}}, {}]",
        steps.join(", ")
    );
    let folder = folder();
    let report = folder.path().join("run.json");
    sim(0, &format!("run --json {}", report.display()), &scenario, None);
    let report: Value = serde_json::from_slice(&fs::read(&report).unwrap()).unwrap();
    assert_eq!(report["clients"]["total"]["ok"], 10);
    let requests = items(&report["clients"]["requests"]).skip(1);
    let round_trips: Vec<u64> = requests.map(|it| number(&it["latency_us"]) / 40_000).collect();
    let mut by_node: Vec<&[u64]> = round_trips.chunks(3).collect();
    by_node.sort_unstable();
    assert_eq!(by_node, [[1; 3], [2; 3], [2; 3]]);
}

#[test]
fn oversized_lines_are_refused() {
    let recording = format!("1600000000.000001 [0 a:1] {}\n", "\"\" ".repeat(1_100_000));
    assert!(sim(2, "run", "", Some(&recording)).contains("t.txt:1: a command may have at most"));
    for list in ["1,".repeat(2_000_000), "{a.b=''''a''''},".repeat(200_000)] {
        let text = sim(2, "run", &format!("a = [{list}]"), None);
        assert!(text.contains("s.toml:3: the scenario has too many values"), "{text}");
    }
    assert!(sim(2, "run", &format!("{} = 1", "a".repeat(1_000_000)), None).len() < 3_000);
    // Strings and comments are no tables.
    let dots = ".".repeat(500_000);
    let step = format!(r#"{{at = '0s', command = "ECHO \"{dots}\""}}"#);
    let seen = run(&format!("duration = '1s' # {dots}\nstep = [{step}]"), None);
    assert_eq!(seen["clients"]["total"]["ok"], 1);
}

/// A file, and its path in quotes.
fn saved(text: &str) -> (tempfile::NamedTempFile, String) {
    let file = tempfile::NamedTempFile::new().expect("a file can be created");
    fs::write(&file, text).expect("a file can be written");
    let path = format!("'{}'", file.path().display());
    (file, path)
}

#[test]
fn an_existing_hash_stops_expire_and_a_missing_one_is_named() {
    let recording = Some(
        r#"1600000000.000000 [0 n3/1] "SET" "new" "v"
1600000004.000000 [0 n3/1] "EXPIRE" "session" "60"
1600000004.000001 [0 n2/2] "DEL" "gone"
1600000004.000002 [0 n2/2] "GET" "miss"
"#,
    );
    let cut = format!(
        "{TWO_SITES}duration = '9s'\n\
         step = [{{at = '1s', do = 'partition', groups = [['eu'], ['us']]}}]\n"
    );
    assert!(sim(0, "run", &cut, recording).contains("at the start: 3 (gone, miss, session)"));
    let (_file, keys) =
        saved("default session hash 2 30 yes\ndefault gone none 0 0 no\ndefault miss none 0 0 no");
    let seen = &run(&format!("{cut}traffic.keys = {keys}"), recording)["clients"];
    assert_eq!(column(&seen["requests"], "node"), json!(["n3", "n3", "n2", "n2"]));
    assert_eq!(column(&seen["outages"], "command"), json!(["EXPIRE"]));
    assert!(seen["notes"].to_string().contains("at the start: 1 (gone)"), "{}", seen["notes"]);
}

#[test]
fn keys_that_cannot_be_created_as_listed_are_reported() {
    let scenario = "duration = '1s'
bucket = [{name = 'db1', convergent = true}]
step = [{at = '0s', command = 'STRLEN huge', reply = 1048576}]
traffic.keys = ";
    let (_file, keys) = saved("default huge string 1 99999999999 no\r\ndb1 q list 1 1 no\r\n");
    let text = sim(0, "run", &format!("{scenario}{keys}"), None);
    assert!(text.contains("scaled down") && text.contains("keys that failed: 1"), "{text}");
    for (line, expected) in [
        ("default k hash 1", "expected a bucket"),
        ("default k map 1 1 no", "the types are"),
        ("default k hash 1,000 1 no", "whole numbers"),
        ("other k hash 1 1 no", "no bucket"),
        ("default a hash 1 1 no", "listed twice"),
    ] {
        let (_file, keys) = saved(&format!("default a set 1 1 no\n{line}"));
        let text = sim(2, "run", &format!("{scenario}{keys}"), None);
        assert!(text.contains(":2: ") && text.contains(expected), "{line}: {text}");
    }
}

#[test]
fn recordings_of_several_servers_merge_by_time() {
    let of = |pushes: &[(u64, &str)]| {
        let line = |(second, value): &(u64, &str)| {
            format!(r#"160000000{second}.000000 [0 a:1] "RPUSH" "q" "{value}""#)
        };
        format!("OK\n{}\n", pushes.iter().map(line).collect::<Vec<_>>().join("\n"))
    };
    // The clock of the first server is set back before `e`.
    let (one, other) = (of(&[(2, "b"), (4, "d"), (0, "e")]), of(&[(1, "a"), (3, "c")]));
    let files = [saved(&one), saved("OK\n"), saved(&other)];
    let paths = files.each_ref().map(|it| it.1.as_str()).join(", ");
    let listed = run(&format!("duration = '1s'\ntraffic.file = [{paths}]"), None);
    assert_eq!(listed["clients"]["values"][0]["values"][0], r#"["a","b","c","d","e"]"#);
    assert_eq!(run("duration = '1s'", Some(&format!("{one}{other}"))), listed);
    let words = format!("run -o json --traffic={}", files[0].0.path().display());
    let flagged = sim(0, &words, "duration = '1s'", Some(&other));
    assert_eq!(serde_json::from_str::<Value>(&flagged).unwrap(), listed);
}

#[test]
fn every_report_has_the_same_counts_and_an_aborted_exec_is_no_success() {
    let redis = "{at = '0s', client = 'a', command = 'WATCH k'},
  {at = '0s', command = 'BLPOP never 0'},
  {at = '1s', command = 'SET k v'},
  {at = '2s', client = 'a', command = ['MULTI', 'SET k w', 'EXEC'], expect = 'aborted'},
  {at = '2s', command = 'INCR k'}";
    let typed = "{at = '1s', do = 'set', client = 'a', key = 'k', value = 'v'}";
    for (steps, sent, ok, ending) in
        [(redis, 4, 2, "1 error, 1 aborted"), (typed, 1, 1, "0 errors")]
    {
        let (scenario, file) = (format!("duration = '3s'\nstep = [{steps}]"), saved("").0);
        let text = sim(0, &format!("run --json {}", file.path().display()), &scenario, None);
        assert!(text.contains(&format!(" {sent} operation")), "{text}");
        assert!(text.contains(&format!("{ok} ok, 0 refused, 0 unknown, {ending}\n")), "{text}");
        assert_eq!(run(&scenario, None)["operations"], sent);
        let page: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        for pair in [json!(["operations", sent]), json!(["ok", ok]), json!(["refused", 0])] {
            assert!(items(&page["tally"]).any(|it| *it == pair), "{}", page["tally"]);
        }
    }
}
