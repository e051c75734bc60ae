//! Backups and forced removals beside transactions across partitions.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::common::{Node, folder, wait_for};
use crate::{expect_exit, run};

const ACCOUNTS: usize = 12;
const OPTIONS: [&str; 2] = ["--partitions", "16"];
/// Moves 1 between two accounts, and counts that in a list that grows pages and in a number.
const TRANSFER: &str = "redis.call('DECR',KEYS[1]);redis.call('INCR',KEYS[2]);\
    redis.call('RPUSH','log:'..ARGV[1],string.rep('x',500));\
    return(redis.call('INCR','count:'..ARGV[1]))";

#[test]
fn a_backup_has_each_transaction_across_partitions_whole_or_not_at_all() {
    let (folder, source) = (folder(), Node::cluster(3, &OPTIONS));
    let paths = [0, 1, 2, 3].map(|it| format!("{}/{it}", folder.path().display()));
    let (is_done, transfers) = (AtomicBool::new(false), AtomicUsize::new(0));
    let transfer = |writer: usize| {
        let mut client = source[writer].resp();
        for turn in (0..20_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let [from, to] = [turn + writer, turn * 5 + 1].map(|it| it % ACCOUNTS);
            let reply = client.say(&format!("EVAL {TRANSFER} 2 a{from} a{to} {writer}"));
            transfers.fetch_add(usize::from(!reply.is_transient()), Ordering::Relaxed);
        }
    };
    let created = std::thread::scope(|scope| {
        for writer in 0..3 {
            scope.spawn(move || transfer(writer));
        }
        wait_for("transfers", || (transfers.load(Ordering::Relaxed) > 40).then_some(()));
        let created = paths.each_ref().map(|path| {
            (transfers.load(Ordering::Relaxed), run(&source[0], &["backup", "create", path]))
        });
        is_done.store(true, Ordering::Relaxed);
        created
    });
    drop(source);
    for (path, (acknowledged, created)) in paths.iter().zip(&created) {
        expect_exit(0, created);
        let target = Node::cluster(1, &OPTIONS).remove(0);
        expect_exit(0, &run(&target, &["backup", "restore", path]));
        let number = |line: String| target.resp().say_with_retries(&line).int();
        assert_eq!((0..ACCOUNTS).map(|it| number(format!("INCRBY a{it} 0"))).sum::<i64>(), 0);
        let counts = [0, 1, 2].map(|it| number(format!("INCRBY count:{it} 0")));
        assert_eq!([0, 1, 2].map(|it| number(format!("LLEN log:{it}"))), counts);
        assert!(counts.iter().sum::<i64>() >= i64::try_from(*acknowledged).unwrap());
    }
}
