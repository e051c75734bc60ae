//! `peerage sim` as a person or a script uses it: verdicts, exit codes, files and hashes.

use std::fs;

use peerage_sim::Scenario;

use crate::harness::{cli, folder, printed};

/// A scenario that ends with an expectation about a value.
const SCENARIO: &str = r#"
name = "a quiet day"
duration = "2s"

[[step]]
at = "1s"
do = "set"
client = "ada"
key = "k"
value = "v"
expect = "ok"

[[expect]]
check = "siblings"
key = "k"
values = ["v"]

[[expect]]
check = "siblings"
key = "other"
values = []
"#;

/// Runs `sim` with these words, which must end with `code`, and gives what it said.
fn sim(code: i32, words: &[&str]) -> String {
    let output = cli(&[&["sim"], words].concat());
    assert_eq!(output.status.code(), Some(code), "{words:?}: {}", printed(&output));
    printed(&output)
}

/// The path of a new file with this text; the folder must outlive it.
fn file(folder: &tempfile::TempDir, name: &str, text: &str) -> String {
    let path = folder.path().join(name);
    fs::write(&path, text).expect("a file can be written");
    path.to_str().expect("folders of tests are UTF-8").to_owned()
}

#[test]
fn a_scenario_runs_and_its_exit_code_is_its_verdict() {
    let folder = folder();
    let held = file(&folder, "held.toml", SCENARIO);
    let text = sim(0, &["run", &held]);
    assert!(text.contains("held: a quiet day, seed 1"), "{text}");
    let text = sim(0, &["run", &held, "--seeds", "3", "--jobs", "2", "-o", "json"]);
    let line = text.lines().find(|line| line.starts_with('{')).expect("there is a summary");
    let summary: serde_json::Value = serde_json::from_str(line).expect("it is JSON");
    assert_eq!((&summary["held"], &summary["seeds"]), (&true.into(), &3.into()), "{text}");

    let wrong = file(&folder, "wrong.toml", &SCENARIO.replace("values = []", "values = [\"w\"]"));
    let text = sim(2, &["run", &wrong]);
    assert!(text.contains(&format!("{wrong}:18: no step writes")), "{text}");
    let broken =
        SCENARIO.replace("value = \"v\"\nexpect = \"ok\"", "value = \"v\"\nexpect = \"refused\"");
    let broken = broken.replace("values = [\"v\"]", "values = []");
    let broken = file(&folder, "broken.toml", &broken);
    let text = sim(1, &["run", &broken, "--seed", "5"]);
    let again = format!("again:   peerage sim run {broken} --seed 5");
    assert!(text.contains("VIOLATED: a quiet day, seed 5") && text.contains(&again), "{text}");
    let text = sim(1, &["run", &broken, "--seeds", "2"]);
    assert!(text.contains("VIOLATED: 2 of 2 seeds, 1 to 2"), "{text}");
    let output = cli(&["sim", "run", &broken, "--seeds", "2", "-o", "json"]);
    let summary: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("stdout is one JSON object");
    assert_eq!((&summary["held"], &summary["seeds"]), (&false.into(), &2.into()), "{summary}");
    assert!(
        printed(&output).contains("VIOLATED"),
        "people are told beside it: {}",
        printed(&output)
    );
}

#[test]
fn every_error_in_a_scenario_file_is_reported_with_its_line() {
    let folder = folder();
    let text = SCENARIO.replace("do = \"set\"", "do = \"sett\"").replace("2s", "-2s");
    let wrong = file(&folder, "wrong.toml", &text);
    let text = sim(2, &["run", &wrong]);
    assert!(text.contains(&format!("{wrong}:3: a duration cannot be negative")), "{text}");
    let expected = format!("{wrong}:7: \"sett\" is not a known step; did you mean `set`?");
    assert!(text.contains(&expected) && text.contains("nothing was run"), "{text}");
    assert!(sim(2, &["run", "/nowhere.toml"]).contains("cannot read /nowhere.toml"));
    assert!(sim(2, &["run", "--seeds", "2", "--html", "f"]).contains("use --seed instead"));
    let text = sim(2, &["replay", "--expect-hash", "xyz"]);
    assert!(text.contains("not a hash"), "{text}");
    let text = sim(2, &["run", "--seed", "1", "--planted", "nonsense"]);
    assert!(text.contains("unknown planted bug nonsense"), "{text}");
}

#[test]
fn a_run_has_one_hash_for_any_number_of_threads() {
    let folder = folder();
    let held = file(&folder, "held.toml", SCENARIO);
    let hashes = |jobs: &str| {
        let output = cli(&["sim", "run", &held, "--seeds", "6", "--jobs", jobs, "--hashes"]);
        assert!(output.status.success(), "{}", printed(&output));
        String::from_utf8(output.stdout).expect("hashes are text")
    };
    let (one, three) = (hashes("1"), hashes("3"));
    assert_eq!(one, three);
    let (seed, hash) = one.lines().nth(3).and_then(|line| line.split_once(' ')).expect("a line");
    assert_eq!(seed, "4");
    let text = sim(0, &["replay", &held, "--seed", seed, "--expect-hash", hash]);
    assert!(text.contains(&format!("twice the same: {hash}")), "{text}");
    let text = sim(1, &["replay", &held, "--seed", "5", "--expect-hash", hash]);
    assert!(text.contains("expected hash"), "{text}");
}

#[test]
fn a_failing_run_is_shrunk_and_drawn() {
    let folder = folder();
    let text = SCENARIO.replace("values = [\"v\"]", "values = []").replace(
        "[[expect]]",
        "
[[step]]
at = \"1.5s\"
do = \"pause\"
node = \"n2\"
for = \"10ms\"

[[expect]]",
    );
    let broken = file(&folder, "broken.toml", &text);
    let path = |name: &str| folder.path().join(name).to_str().map(String::from).expect("UTF-8");
    let (small, page) = (path("small.toml"), path("page.html"));
    let text = sim(1, &["shrink", &broken, "--to", &small]);
    assert!(text.contains("0 faults, 1 operation "), "{text}");
    assert!(fs::read_to_string(&small).expect("it was written").starts_with("# Shrunk from"));
    let text = sim(1, &["run", &small, "--html", &page]);
    assert!(text.contains("VIOLATED"), "{text}");
    let drawn = fs::read_to_string(&page).expect("it was written");
    assert!(drawn.contains("<html"), "{drawn}");
    let held = file(&folder, "held.toml", SCENARIO);
    assert!(sim(0, &["shrink", &held]).contains("nothing to shrink"));
}

#[test]
fn a_campaign_resumes_its_own_seeds_and_shrinks_one_failure_of_each_invariant() {
    let folder = folder();
    let wrong = &SCENARIO.replace("\"ok\"", "\"refused\"").replace("[\"v\"]", "[]");
    let (broken, held) =
        (file(&folder, "broken.toml", wrong), file(&folder, "held.toml", SCENARIO));
    let run = |code, scenario: &str, name: &str, flags: &[&str]| {
        let directory = folder.path().join(name);
        sim(code, &[&["run", scenario, "--campaign", directory.to_str().unwrap()], flags].concat())
    };
    assert_says(&run(0, &held, "clean", &["--seeds", "2"]), &["held: 2 of 2 seeds"]);
    run(1, &broken, "batch", &["--seeds", "2", "--from", "7"]);
    // This is the record of a longer campaign that was stopped here.
    let record = folder.path().join("batch/campaign.json");
    let longer = fs::read_to_string(&record).unwrap().replace("\"seeds\":2", "\"seeds\":3");
    fs::write(&record, longer).unwrap();
    assert_says(&run(1, &broken, "batch", &[]), &["3 of 3 seeds", "3 seeds, such as 7, 8, 9"]);
    let paths = fs::read_dir(folder.path().join("batch")).unwrap().map(|file| file.unwrap().path());
    let shrunk: Vec<_> = paths.filter(|path| path.extension() == Some("toml".as_ref())).collect();
    assert_eq!(shrunk.len(), 1);
    sim(1, &["run", shrunk[0].to_str().unwrap()]);
    assert_says(&run(2, &held, "batch", &[]), &["another build, or with other flags"]);
    assert_says(&run(2, &broken, "batch", &["--seeds", "9"]), &["--seeds 3 --from 7"]);
}

#[test]
fn faults_and_planted_bugs_are_listed() {
    let text = sim(0, &["list-faults", "-o", "table"]);
    assert!(text.contains("power_loss") && text.contains("disk_full"), "{text}");
    assert!(sim(0, &["list-faults", "--planted"]).contains("ack-before-sync"));
}

/// Runs a scenario of two seconds, whose `body` begins in line 3.
fn run_short(code: i32, body: &str, flags: &[&str]) -> String {
    let folder = folder();
    let path = file(&folder, "short.toml", &format!("name = 'x'\nduration = '2s'\n{body}"));
    sim(code, &[&["run", &path], flags].concat())
}

#[track_caller]
fn assert_says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part}: {text}");
    }
}

const SITES: &str = "site = [{name = 'eu', nodes = [1, 2]}, {name = 'us', nodes = [3, 4, 5]}]";

/// The guide runs it with 100 seeds.
#[test]
fn the_first_scenario_of_the_guide_is_the_built_in_one() {
    let lines = include_str!("../../simulations/split_cart.toml").lines();
    let body: Vec<_> = lines.filter(|line| !line.starts_with('#')).collect();
    assert!(include_str!("../../docs/simulations.md").contains(&body.join("\n")));
}

#[test]
fn a_pinned_key_has_its_replicas_with_every_seed() {
    let sites = format!("cluster.n = 1\n{SITES}");
    for (cluster, replicas, step, orders) in [
        ("", "[5, 1, 3]", "do = 'explain k'", &["n5, n1, n3"][..]),
        ("cluster.partitions = 8", "'4,2,1'", "command = 'KV.EXPLAIN {k}2'", &["n4, n2, n1"]),
        (&sites, "[2, 4]", "do = 'explain k'", &["n2, n4", "n4, n2"]),
    ] {
        let pin = format!("pin = {{key = 'k', replicas = {replicas}}}");
        let body = format!("nodes = 5\n{cluster}\n{pin}\nstep = [{{at = '1s', {step}}}]");
        for seed in ["1", "2"] {
            let text = run_short(0, &body, &["--seed", seed]);
            let is_shown = |order| text.contains(&format!("replicas {order}; absent on {order}"));
            assert!(orders.iter().any(is_shown) && !text.contains("`pin`"), "{text}");
        }
    }
}

#[test]
fn a_pin_is_written_while_it_fits_the_cluster() {
    let mut scenario =
        Scenario::from_toml(include_str!("../../simulations/split_cart.toml")).unwrap();
    assert_eq!(Scenario::from_toml(&scenario.to_toml()).unwrap(), scenario);
    scenario.options.nodes = 3;
    assert!(!scenario.to_toml().contains("pin ="));
}

#[test]
fn the_words_of_the_prompt_stand_for_ordinary_steps() {
    let read = |steps: &str| {
        let steps = steps.replace("{do", "{at = '1s', do");
        Scenario::from_toml(&format!("name = 'x'\nnodes = 5\n{SITES}\nstep = [{steps}]")).unwrap()
    };
    for (short, long) in [
        ("{do = 'kill', node = 2, for = '1s'}", "{do = 'crash', node = 'n2', for = '1s'}"),
        ("{do = 'restart eu'}", "{do = 'start', node = 'n1'}, {do = 'start', node = 'n2'}"),
        ("{do = 'crash 1'}", "{do = 'crash', node = 'eu'}"),
        ("{do = 'partition 1,2'}", "{do = 'partition', groups = [['eu'], ['us']]}"),
        ("{do = 'partition', groups = 'us | n1'}", "{do = 'partition 3 4 5|1|2'}"),
        ("{do = 'cut eu -> 3'}", "{do = 'one_way', from = 1, to = 3}, {do = 'one_way 2 3'}"),
        ("{at = '3s', do = 'resume 2'}, {do = 'pause 2'}", "{do = 'pause', node = 2, for = '2s'}"),
        (
            "{do = '@2 put k a  b --level one'}",
            "{do = 'set', client = '@2', via = 'n2', key = 'k', value = 'a  b', level = 'one'}",
        ),
        ("{do = 'GET k --siblings'}", "{do = 'get', key = 'k', siblings = true}"),
        ("{do = 'del k', client = 'a'}", "{do = 'delete', key = 'k', client = 'a'}"),
    ] {
        assert_eq!(read(short), read(long), "{short}");
    }
}

#[test]
fn a_wrong_prompt_line_or_pin_is_refused_with_its_cause() {
    let step = |rest| format!("step = [{{at = '1s', do = {rest}}}]");
    let pin = |rest| format!("pin = {{key = 'k', replicas = [1, 2, 5]}}\n{rest}");
    for (body, expected) in [
        (step("'kil 2'"), "did you mean `kill`?"),
        (step("'kill 0'"), "there is no node \"0\""),
        (step("'kill 1', node = 2"), "give it only once"),
        (step("'partition 1 |'"), "at least one node"),
        (step("'cut 1, 2'"), "expected a direction"),
        (step("'pause 1'"), "a later `resume`"),
        (step("'resume 1'"), "an earlier `pause` of n1"),
        (step("'set k v --levle one'"), "is not one of --level"),
        (step("'set k \"v\"'"), "takes no quotes"),
        (step("'get a b'"), "takes one key"),
        (step("'wait 2'"), "a later `at`"),
        (pin("cluster.n = 2"), "is 2, but `replicas` lists 3"),
        (pin("newcomers = 1"), "n5 is a newcomer"),
        (pin("cluster.mode = 'primary-secondary'"), "remove `pin`"),
        (pin("zone = [{name = 'a', nodes = [1]}]"), "cannot be combined"),
    ] {
        let errors = Scenario::from_toml(&format!("name = 'x'\nnodes = 5\n{body}")).unwrap_err();
        assert!(errors[0].line == 3 && errors[0].text.contains(expected), "{body}: {errors:?}");
    }
}

#[test]
fn a_failed_expectation_is_told_in_words_with_its_line() {
    let body = "step = [
  {at = '2s', do = '@1 get k --level all', expect = 'ok'},
  {at = '0s', do = '@1 set k v', expect = 'refused'},
  {at = '0s', do = '@1 incr log:n', expect = ['2']},
  {at = '1s', do = 'kill 3'},
  {at = '1s', do = '@3 get k', expect = ['v']},
]
expect = [{check = 'siblings', key = 'k', values = []}]";
    let folder = folder();
    let page = file(&folder, "page.html", "");
    let first = "line 5: expected refused from SET k v via n1 at 0 s, but it returned";
    assert_says(
        &run_short(1, body, &["--html", &page]),
        &[
            first,
            "line 4: expected ok from GET k via n1 at 2.0 s, but it was refused: unavailable",
            "line 6: expected exactly 2 from INCR log:n via n1 at",
            "line 8: expected exactly v from GET k via n3 at 1.0 s, but n3 was not running",
            "line 10: expected no such key for k at the end, but found exactly v",
        ],
    );
    assert_says(&fs::read_to_string(page).unwrap(), &[&format!("\"verdict\":\"{first}")]);
}

#[test]
fn a_run_warns_of_skipped_and_doubtful_steps() {
    let steps = "step = [
  {at = '0s', do = '@2 set k v', context = 'last_read'},
  {at = '1s', do = 'crash', node = 'eu'},
  {at = '1s', do = 'kill 1'},
  {at = '1s', do = 'restart 2'},
  {at = '1s', do = 'heal'},
  {at = '1s', do = '@1 get k'},
  {at = '1s', do = 'partition', groups = [[1, 2]]},
  {at = '1s', do = 'restore 3'},
]";
    let warnings = [
        "warning: line 4: no context was sent",
        "warning: line 9: the request was skipped: n1 was not running",
        "warning: line 5: `crash` affects only n1, the first node of eu",
        "warning: line 6: `crash` at 1.0 s was skipped: n1 was not running",
        "warning: line 7: `start` at 1.0 s did nothing: n2 was running",
        "warning: line 8: `heal` at 1.0 s did nothing",
        "warning: line 10: n3, n4, n5 are in no group",
        "warning: line 11: `restore` at 1.0 s was skipped",
    ];
    let (folder, body) = (folder(), format!("{steps}\nnodes = 5\ncluster.partitions = 8\n{SITES}"));
    let page = file(&folder, "page.html", "");
    assert_says(&run_short(0, &body, &["--html", &page]), &warnings);
    assert_says(&fs::read_to_string(page).unwrap(), &warnings);
    let rehearsal = body.replace("do = '@2 set k v', context = 'last_read'", "command = 'PING'");
    assert_says(&run_short(0, &rehearsal, &["--seeds", "1"]), &warnings[2..]);
    let unpinned = "nodes = 4
step = [{at = '0s', do = 'kill 4'}, {at = '1s', do = 'get k', expect = 'refused'}]";
    assert_says(&run_short(1, unpinned, &[]), &["warning: the seed decides which nodes hold k"]);
}

#[test]
fn a_run_explains_the_common_mistakes_in_steps() {
    let steps = "step = [
  {at = '0s', do = 'set k v EX 10'},
  {at = '0s', do = 'set k v level one'},
  {at = '1s', do = 'kill 1,2'},
  {at = '1.5s', do = 'get k'},
  {at = '1.5s', do = '@3 get k'},
]";
    let warnings = [
        "line 4: all of \"v EX 10\" is stored as the value; a TTL is written as in `--ttl 10s`",
        "line 5: all of \"v level one\" is stored as the value; a level is written as in",
        "line 7: the request was skipped: n1 was not running; a step that names no node goes to n1",
        "too few replicas answered; `cluster.level`",
    ];
    assert_says(&run_short(0, steps, &[]), &warnings);
    let intended = "step = [
  {at = '0s', do = 'set k level ground'},
  {at = '1s', do = 'kill 2,3'},
  {at = '1.5s', do = 'get k', expect = 'refused'},
]";
    assert!(!run_short(0, intended, &[]).contains("warning"));
    let rehearsal = "cluster.partitions = 8
step = [{at = '0s', do = 'kill 2,3'}, {at = '1s', command = 'GET k', expect = 'ok'}]";
    let unchecked = "not checked: the removal of old clock entries (C4)";
    assert_says(&run_short(1, rehearsal, &[]), &[warnings[3], unchecked]);
}
