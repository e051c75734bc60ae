//! What people type out of habit, and output that fits a screen.

use crate::harness::{Node, cli, expect_exit, has, run};

const SCREEN_LINES: usize = 32;

#[test]
fn the_short_help_of_every_command_fits_a_screen() {
    let mut pending = vec![String::new()];
    while let Some(name) = pending.pop() {
        let help =
            |flag| expect_exit(0, &cli(&name.split_whitespace().chain([flag]).collect::<Vec<_>>()));
        let short = help("-h");
        assert!(short.lines().count() <= SCREEN_LINES, "{short}");
        has(&short, &format!("`peerage{name} --help`"));
        if name.is_empty() || short.contains("Commands:") {
            let long = help("--help");
            let list = long.split("\n\n").find_map(|text| text.strip_prefix("Commands:\n"));
            let words = list.unwrap().lines().filter_map(|line| line[2..].split(' ').next());
            let words = words.filter(|word| !["", "help"].contains(word));
            let shown: Vec<&str> = short.split([' ', ',', '\n']).collect();
            assert!(words.clone().all(|word| shown.contains(&word)), "{short}");
            pending.extend(words.map(|word| format!("{name} {word}")));
        }
    }
    has(&expect_exit(0, &cli(&["serve", "-h"])), "--seed");
    has(&expect_exit(0, &cli(&["serve", "--help"])), "PEERAGE_HINT_BYTES_MAX");
}

#[test]
fn ports_and_common_synonyms_are_understood_and_the_ring_is_summarised() {
    let nodes = Node::cluster(3, &[]);
    let addr = nodes[0].addr();
    let port = addr.rsplit(':').next().unwrap();
    let typed = |code, line: &str| {
        expect_exit(code, &cli(&line.replace("PORT", port).split(' ').collect::<Vec<_>>()))
    };
    typed(0, "put --port PORT --level QUORUM -- k tea");
    assert_eq!(typed(0, "get k --addr PORT"), "tea");
    has(&typed(0, "delete k --host 127.0.0.1 --port PORT"), "k deleted");
    has(&typed(0, "bucket list --port PORT"), "default");
    has(&typed(2, "get k --addr 127.0.0.1:0 --port PORT"), "either --addr");
    has(&typed(2, "get k --host 127.0.0.1:PORT"), "without a port");
    has(&typed(2, "get k --addr 70000"), "expected HOST:PORT");

    let shares = typed(0, "ring --port PORT -o table");
    assert!(shares.lines().count() < 10, "{shares}");
    has(&shares, "each with 3 replicas");
    let ranges = expect_exit(0, &run(&nodes[0], &["ring"])).lines().count();
    assert_eq!(typed(0, "ring --port PORT -o table --ranges").lines().count(), ranges + 1);
}
