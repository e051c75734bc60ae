//! Seeded fuzzing of the readers of replies and of the replication stream.

use super::changes::Changes;
use super::command_keys::CommandKeys;
use super::replica::{Context, Stream};
use super::server::{Server, put_command};
use crate::fuzz::{self, mutate};
use crate::tools::import::databases::Databases;
use crate::tools::tests::test_host;

const COMMANDS: &str = "SELECT 2|SET k v|MSET a 1 b 2|PING|XGROUP SETID s g 0|COPY a b DB 3|\
    MOVE a 1|SWAPDB 0 1|MSETEX 2 a 1 b 2 PXAT 5|CLUSTER SYNCSLOTS CONF|ZUNIONSTORE z 1 y|FLUSHDB";
/// Replies to COMMAND INFO: with fixed keys, and with subcommands.
const PLAIN: &str = "*1\r\n*6\r\n$4\r\nmset\r\n:-3\r\n*1\r\n+write\r\n:1\r\n:-1\r\n:2\r\n";
const PARENT: &str =
    "*1\r\n*10\r\n+x\r\n:-2\r\n*0\r\n:0\r\n:0\r\n:0\r\n*0\r\n*0\r\n*0\r\n*1\r\n*0\r\n";

#[test]
fn a_corrupt_replication_stream_yields_changes_or_an_error() {
    let (mut random, rounds) = fuzz::start(2_000, 100_000);
    let start = "+OK\r\n\n+FULLRESYNC id 7\r\n\n";
    let mut whole = format!("{start}$5\r\nREDIS").into_bytes();
    for line in COMMANDS.split('|') {
        put_command(&mut whole, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    }
    let diskless = format!("{start}$EOF:{0}\r\nREDIS{0}", "5".repeat(40)).into_bytes();
    let overflow = format!("+OK\r\n+FULLRESYNC id {}\r\n$0\r\n*1\r\n$4\r\nPING\r\n", u64::MAX);
    let streams = [whole.clone(), whole, diskless, overflow.into_bytes()];
    let replies = [[PLAIN, PLAIN, PARENT, PLAIN, PLAIN].concat()];
    let (databases, progress, mut keys) =
        (Databases::default(), test_host().silent_progress("import"), 0);
    for _ in 0..rounds {
        let changes = Changes::default();
        let context =
            Context { primary: 0, changes: &changes, databases: &databases, progress: &progress };
        let replies = [PLAIN.as_bytes(), &mutate(&mut random, &replies)].concat();
        let mut stream =
            Stream::new(context, CommandKeys::new(Server::replaying(replies)).unwrap());
        let mut server = Server::replaying(mutate(&mut random, &streams));
        // At the latest, the end of the input is an error.
        assert!(
            stream.synchronize(&mut server).and_then(|()| stream.receive(&mut server)).is_err()
        );
        keys += changes.lock().waiting.key_count();
    }
    assert!(keys > rounds / 2, "only {keys} changed keys were found");
}
