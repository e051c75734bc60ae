//! Tests of the client connection state machine, driven step by step without a socket.

use std::sync::atomic::AtomicU64;

use super::*;
use crate::api::{Op, Page, Read};
use crate::causality::{Actor, Dot, Entry, NodeId, PartitionClock, VersionVector};
use crate::cluster::{Phase, RollbackStatus, View};
use crate::config::Config;
use crate::hash::{Key, Token};
use crate::time::{Hlc, Now};

/// A client connection and a fake shell whose inbox accepts `room` requests.
struct Desk {
    client: Client,
    config: Config,
    view: View,
    write_seq: AtomicU64,
    room: usize,
    asked: Vec<(u32, Op)>,
}

impl Desk {
    fn new(first_request: u32) -> Self {
        let view = View {
            me: NodeId::default(),
            name: String::from("n1"),
            actor: None,
            phase: Phase::Member,
            recall: RollbackStatus::Whole,
            layout: None,
            members: std::collections::BTreeMap::new(),
        };
        let config = Config::default();
        let client = Client::new(config.value_bytes_max, None, first_request);
        let write_seq = AtomicU64::new(0);
        Self { client, config, view, write_seq, room: usize::MAX, asked: Vec::new() }
    }

    fn advance(&mut self) {
        let facts = Facts {
            now: Now::default(),
            view: &self.view,
            config: &self.config,
            host: "127.0.0.1",
            port: 1,
            cluster_port: 2,
            started_unix_ms: 0,
            connection: 1,
            connections: 1,
            shards: 1,
            detours: 0,
            debug_writes: &AtomicU64::new(0),
            write_seq: &self.write_seq,
            gauges: &wire::Gauges::default(),
        };
        let (asked, room) = (&mut self.asked, self.room);
        self.client.advance(Mono(0), &facts, |number, request| {
            asked.push((number, request.op));
            asked.len() < room
        });
    }

    fn say(&mut self, text: &str) {
        self.client.on_bytes(text.as_bytes());
        self.advance();
    }

    /// Reads up to `bytes` bytes of output, as the client would.
    fn hear(&mut self, bytes: usize) -> String {
        let mut heard = Vec::new();
        self.client
            .flush(|part| {
                let taken = part.len().min(bytes - heard.len());
                heard.extend_from_slice(&part[..taken]);
                if taken == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(taken) }
            })
            .unwrap();
        String::from_utf8(heard).unwrap()
    }
}

fn value(bytes: usize) -> Reply {
    let dot = Dot { actor: Actor(1), seq: 1 };
    let payload = vec![b'v'; bytes].into();
    let siblings = vec![Entry::register(dot, Hlc(1), payload)];
    let context = bytes::Bytes::new();
    let (vector_clock, unsettled) = (VersionVector::new(), PartitionClock::new());
    Reply::Read(Read { siblings, context, vector_clock, unsettled, merge: None })
}

fn key_of(op: &Op) -> &[u8] {
    let Op::Get { key } = op else { panic!("{op:?}") };
    &key.bytes
}

#[test]
fn answers_leave_in_the_order_of_the_calls_whatever_the_order_of_the_replies() {
    let mut desk = Desk::new(u32::MAX);
    desk.say("GET a\r\nGET b\r\nPING\r\nGET c");
    assert_eq!(desk.asked.iter().map(|(_, op)| key_of(op)).collect::<Vec<_>>(), [b"a", b"b"]);
    let (a, b) = (desk.asked[0].0, desk.asked[1].0);
    assert_eq!((a, b), (u32::MAX, 0));
    desk.client.on_reply(b, value(1));
    desk.advance();
    assert_eq!(desk.hear(99), "");
    desk.client.on_reply(a, value(2));
    desk.advance();
    assert_eq!(desk.hear(99), "$2\r\nvv\r\n$1\r\nv\r\n+PONG\r\n");
}

#[test]
fn a_reply_to_the_last_user_of_a_seat_is_nothing() {
    let mut desk = Desk::new(7);
    desk.say("GET a\r\n");
    desk.client.on_reply(6, value(1));
    desk.client.on_reply(8, value(1));
    desk.client.on_reply(7, value(3));
    desk.client.on_reply(7, value(1));
    desk.advance();
    assert_eq!(desk.hear(99), "$3\r\nvvv\r\n");
    assert_eq!(desk.client.next_request(), 8);
}

#[test]
fn a_connection_has_a_bounded_number_of_requests_and_calls() {
    let mut desk = Desk::new(0);
    desk.client.reply_bytes = 0;
    desk.say(&"GET a\r\n".repeat(CONNECTION_REQUESTS_MAX + 10));
    assert_eq!(desk.asked.len(), CONNECTION_REQUESTS_MAX);
    assert!(!desk.client.interest().read);
    // An out-of-order reply frees no slot, because answers are sent in call order.
    desk.client.on_reply(5, value(1));
    desk.advance();
    assert_eq!(desk.asked.len(), CONNECTION_REQUESTS_MAX);
    desk.client.on_reply(0, value(1));
    desk.advance();
    assert_eq!(desk.asked.len(), CONNECTION_REQUESTS_MAX + 1);
    assert!(!desk.client.interest().read);
    // Only a reply resumes it; retrying at once would spin forever.
    assert!(!desk.client.can_resume());
}

#[test]
fn bytes_with_which_nothing_can_be_done_may_gather() {
    let mut desk = Desk::new(0);
    for (said, awaited) in [
        ("", 1),
        ("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$10", 1),
        ("00\r\nabc", 999),
        (&"d".repeat(997), 2),
        ("\r\nGET k\r\n", 1),
        // An oversized argument is discarded as it arrives.
        ("*2\r\n$3\r\nGET\r\n$400000000\r\nabc", 399_999_999),
    ] {
        desk.say(said);
        assert_eq!(desk.client.awaited_bytes(), awaited, "{said}");
    }
    let mut desk = Desk::new(0);
    desk.say("GET a\r\nGET b\r\n");
    desk.client.on_reply(0, value(CONNECTION_REPLY_BYTES_MAX));
    desk.advance();
    assert_eq!(desk.client.awaited_bytes(), usize::MAX, "it must read first");
    desk.hear(usize::MAX);
    desk.advance();
    assert_eq!(desk.client.awaited_bytes(), 1);
}

#[test]
fn a_client_that_does_not_read_is_not_read_from() {
    let mut desk = Desk::new(0);
    desk.say("GET a\r\nGET b\r\n");
    desk.client.on_reply(0, value(CONNECTION_REPLY_BYTES_MAX));
    desk.advance();
    desk.say("GET c\r\n");
    assert_eq!(desk.asked.len(), 2);
    let interest = desk.client.interest();
    assert_eq!(interest, Interest { read: false, write: true, done: false });
    assert!(!desk.client.can_resume());
    desk.hear(100);
    assert!(desk.client.can_resume());
    desk.advance();
    assert_eq!(desk.asked.len(), 3);
    assert!(desk.client.interest().read);
}

#[test]
fn a_call_larger_than_the_bound_of_unread_bytes_is_still_answered() {
    let mut desk = Desk::new(0);
    let keys: Vec<String> =
        (0..CONNECTION_REQUESTS_MAX + 100).map(|index| format!("k{index}")).collect();
    desk.say(&format!("MGET {}\r\n", keys.join(" ")));
    let mut answered = 0;
    while answered < desk.asked.len() {
        desk.client.on_reply(u32::try_from(answered).unwrap(), value(2_000));
        answered += 1;
        desk.advance();
    }
    assert_eq!(answered, keys.len());
    assert!(desk.hear(usize::MAX).starts_with(&format!("*{}\r\n", keys.len())));
}

#[test]
fn answers_wait_in_their_replies_while_the_client_reads_nothing() {
    let mut desk = Desk::new(0);
    desk.say(&"GET a\r\n".repeat(10));
    for number in 0..10 {
        desk.client.on_reply(number, value(CONNECTION_REPLY_BYTES_MAX));
    }
    for _ in 0..10 {
        desk.advance();
        assert!(desk.client.outgoing.len() < 2 * CONNECTION_REPLY_BYTES_MAX);
        assert!(!desk.client.can_resume());
        desk.hear(CONNECTION_REPLY_BYTES_MAX / 2);
    }
    let mut heard = 10 * (CONNECTION_REPLY_BYTES_MAX / 2);
    while desk.client.interest().write {
        heard += desk.hear(usize::MAX).len();
        desk.advance();
    }
    assert_eq!(heard, 10 * (CONNECTION_REPLY_BYTES_MAX + "$1048576\r\n\r\n".len()));
}

#[test]
fn a_large_value_is_copied_when_it_can_leave_and_the_next_one_follows_by_itself() {
    let mut desk = Desk::new(0);
    desk.say(&"GET a\r\n".repeat(5));
    (0..5).for_each(|number| desk.client.on_reply(number, value(ENCODED_BYTES)));
    let answer = ENCODED_BYTES + "$65536\r\n\r\n".len();
    for left in (0..5).rev() {
        desk.advance();
        assert_eq!(desk.client.outgoing.len(), answer);
        desk.hear(usize::MAX);
        assert_eq!(desk.client.can_resume(), left > 0);
    }
}

#[test]
fn large_replies_leave_room_for_fewer_requests() {
    let mut desk = Desk::new(0);
    desk.say("GET a\r\n");
    desk.client.on_reply(0, value(CONNECTION_REPLY_BYTES_MAX / 2));
    desk.advance();
    desk.hear(usize::MAX);
    desk.say(&"GET a\r\n".repeat(100));
    assert_eq!(desk.asked.len(), 1 + REQUESTS_MIN);
    assert!(!desk.client.can_resume());
}

#[test]
fn where_memory_is_short_a_connection_asks_for_one_thing_after_the_other() {
    let mut desk = Desk::new(0);
    desk.client.press(true, false);
    desk.say(&"GET a\r\n".repeat(3));
    assert_eq!(desk.asked.len(), 1);
    assert!(!desk.client.can_resume());
    desk.client.on_reply(0, value(1));
    desk.advance();
    assert_eq!(desk.asked.len(), 1, "one is unread");
    assert!(!desk.client.can_resume());
    desk.hear(99);
    assert!(desk.client.can_resume());
    desk.advance();
    assert_eq!(desk.asked.len(), 2);
    // The reply did not fit in memory, so the next one would not either.
    desk.client.on_out_of_memory(1, CONNECTION_REPLY_BYTES_MAX);
    desk.advance();
    assert!(desk.hear(999).starts_with("-OVERLOADED"));
    desk.advance();
    assert_eq!(desk.asked.len(), 2);
    assert!(!desk.client.can_resume());
    desk.client.press(true, true);
    assert!(desk.client.waits_for_memory());
    desk.client.press(false, false);
    desk.advance();
    assert_eq!(desk.asked.len(), 3);
    // Expected replies count as memory, and a client that expects large ones waits when it is full.
    assert!(desk.client.kept_bytes() > CONNECTION_REPLY_BYTES_MAX / 2);
    desk.client.press(true, true);
    assert!(desk.client.waits_for_memory());
}

#[test]
fn a_call_that_waits_for_memory_does_not_keep_any() {
    let mut desk = Desk::new(0);
    desk.client.press(true, false);
    desk.say("MGET a b c d\r\nGET e\r\n");
    desk.client.on_reply(0, value(60_000));
    desk.advance();
    desk.client.on_out_of_memory(1, 60_000);
    desk.advance();
    assert!(desk.hear(999).starts_with("-OVERLOADED"));
    assert_eq!((desk.asked.len(), desk.client.pipeline.held_bytes()), (2, 0));
    assert!(!desk.client.can_resume());
    // Buffered requests that are not decoded yet do not hold on to memory either.
    let more = 10_000;
    desk.say(&"GET f\r\n".repeat(more));
    let mut refused = 0;
    while desk.client.interest().write {
        refused += desk.hear(usize::MAX).matches("-OVERLOADED").count();
        desk.advance();
    }
    assert!(refused > more / 2, "{refused}");
    assert!(desk.client.kept_bytes() < 2 * PRESSED_READ_BYTES);
    assert_eq!(desk.asked.len(), 2);
}

#[test]
fn half_a_connection_is_answered_before_it_ends() {
    let mut desk = Desk::new(0);
    desk.say("GET a\r\nPING\r\n");
    desk.client.on_end();
    assert!(!desk.client.interest().done);
    desk.client.on_reply(0, value(1));
    desk.advance();
    assert!(!desk.client.interest().done);
    assert_eq!(desk.hear(99), "$1\r\nv\r\n+PONG\r\n");
    assert!(desk.client.interest().done);
}

#[test]
fn nothing_after_quit_is_done() {
    let mut desk = Desk::new(0);
    desk.say("QUIT\r\nGET a\r\n");
    assert!(desk.asked.is_empty());
    assert_eq!(desk.hear(99), "+OK\r\n");
    assert!(desk.client.interest().done);
}

#[test]
fn a_full_inbox_stops_a_connection_until_it_is_resumed() {
    let mut desk = Desk::new(0);
    desk.room = 2;
    desk.say("GET a\r\nGET b\r\nGET c\r\n");
    assert_eq!(desk.asked.len(), 2);
    assert!(desk.client.can_resume());
    assert!(!desk.client.interest().read);
    desk.room = 99;
    desk.advance();
    assert_eq!(desk.asked.len(), 3);
    assert!(desk.client.interest().read);
}

#[test]
fn a_call_that_waited_for_its_client_to_read_goes_on_when_all_is_read() {
    let mut desk = Desk::new(0);
    let keys: Vec<String> = (0..100).map(|index| format!("k{index}")).collect();
    desk.say(&format!("GET a\r\nMGET {}\r\n", keys.join(" ")));
    for number in 1..u32::try_from(desk.asked.len()).unwrap() {
        desk.client.on_reply(number, value(50_000));
    }
    desk.client.on_reply(0, value(CONNECTION_REPLY_BYTES_MAX));
    desk.advance();
    assert!(!desk.client.can_resume());
    desk.hear(usize::MAX);
    assert!(desk.client.can_resume());
    let asked = desk.asked.len();
    desk.advance();
    assert!(desk.asked.len() > asked);
    assert!(!desk.client.can_resume());
}

#[test]
fn answers_that_need_no_shard_count_like_the_others() {
    let mut desk = Desk::new(0);
    let echo = format!("*2\r\n$4\r\nECHO\r\n$200000\r\n{}\r\n", "e".repeat(200_000));
    for _ in 0..50 {
        desk.say(&echo);
    }
    assert!(!desk.client.interest().read);
    assert!(desk.client.pipeline.held_bytes() < 2 * CONNECTION_REPLY_BYTES_MAX);
    let mut heard = 0;
    while desk.client.interest().write {
        heard += desk.hear(usize::MAX).len();
        desk.advance();
    }
    assert_eq!(heard, 50 * "$200000\r\n\r\n".len() + 50 * 200_000);
    assert_eq!(desk.client.pipeline.held_bytes(), 0);
}

#[test]
fn keys_that_are_only_counted_are_not_kept() {
    let mut desk = Desk::new(0);
    desk.say("{\"cmd\":\"COUNT\",\"prefix\":\"k\"}\n");
    for page in 1..=20 {
        let key = |index| (Key::plain(format!("k{index}")), None);
        let items = (0..1_000).map(key).collect();
        let next = Token(page);
        let number = desk.asked.last().unwrap().0;
        desk.client.on_reply(number, Reply::Page(Page { items, next }));
        desk.advance();
    }
    assert_eq!(desk.asked.len(), 21);
    assert_eq!(desk.client.pipeline.held_bytes(), 0);
}

#[test]
fn a_call_of_several_pages_does_not_wait_for_what_those_behind_it_keep() {
    let mut desk = Desk::new(0);
    desk.say("{\"cmd\":\"COUNT\",\"prefix\":\"k\"}\n{\"cmd\":\"GET\",\"key\":\"a\"}\n");
    desk.say("{\"cmd\":\"GET\",\"key\":\"b\"}\n");
    desk.client.press(true, false);
    desk.client.on_reply(1, value(60_000));
    desk.client.on_out_of_memory(2, 60_000);
    let items = vec![(Key::plain("k"), None)];
    desk.client.on_reply(0, Reply::Page(Page { items, next: Token(1) }));
    desk.advance();
    let heard = desk.hear(usize::MAX);
    assert!(heard.contains("overloaded"), "{heard} {:?}", desk.asked.len());
    assert_eq!(desk.client.pipeline.held_bytes(), 0);
}

/// Regression: 500 idle connections that had each written a large value held 500 MB, almost none of
/// which was accounted for.
#[test]
fn a_large_request_does_not_stay_in_memory_with_its_connection() {
    for behind in ["", "*"] {
        let mut desk = Desk::new(0);
        let value = "x".repeat(100_000);
        desk.say(&format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n{value}\r\n{behind}"));
        let Some((_, Op::Put { key, value, .. })) = desk.asked.pop() else { panic!("no put") };
        drop(key);
        assert!(value.is_unique(), "with {behind:?} behind it");
        assert_eq!(&*desk.client.incoming, behind.as_bytes());
    }
}

#[test]
fn a_large_answer_counts_until_its_memory_is_given_back() {
    let mut desk = Desk::new(0);
    desk.say(&format!("*2\r\n$4\r\nECHO\r\n$100000\r\n{}\r\n", "x".repeat(100_000)));
    desk.hear(50_000);
    assert!(desk.client.kept_bytes() > 100_000);
    assert!(desk.hear(usize::MAX).ends_with("x\r\n"));
    assert_eq!(desk.client.kept_bytes(), 0);
    assert!(!desk.client.outgoing.edit().try_reclaim(1));
}

/// Makes the connection find that its client has stopped reading.
fn sweep_twice(desk: &mut Desk) {
    assert!(!desk.client.on_sweep());
    assert!(desk.client.on_sweep());
    desk.advance();
}

#[test]
fn a_client_that_only_writes_is_read_from_and_one_that_reads_slowly_is_not() {
    let mut desk = Desk::new(0);
    desk.say("GET a\r\n");
    desk.client.on_reply(0, value(2 * CONNECTION_REPLY_BYTES_MAX));
    desk.advance();
    for _ in 0..5 {
        assert!(!desk.client.on_sweep());
        desk.hear(1);
        assert!(!desk.client.interest().read);
    }
    sweep_twice(&mut desk);
    let pings = 500_000;
    for _ in 0..pings / 10_000 {
        assert!(desk.client.interest().read);
        desk.say(&"PING\r\n".repeat(10_000));
    }
    let mut pongs = 0;
    while desk.client.interest().write {
        pongs += desk.hear(usize::MAX).matches("+PONG").count();
        desk.advance();
    }
    assert_eq!(pongs, pings);
}

#[test]
fn a_backlog_that_outgrows_memory_is_answered_with_one_error() {
    let mut desk = Desk::new(0);
    desk.say("GET a\r\n");
    desk.client.on_reply(0, value(2 * CONNECTION_REPLY_BYTES_MAX));
    desk.advance();
    assert!(!desk.client.drop_backlog(&desk.view), "nothing was read ahead");
    sweep_twice(&mut desk);
    desk.say("DEL a\r\n");
    assert!(desk.client.drop_backlog(&desk.view));
    assert!(desk.client.interest().read, "it may have more to write before it reads");
    desk.say("DEL b\r\n");
    desk.hear(usize::MAX);
    desk.advance();
    assert!(desk.hear(usize::MAX).starts_with("-OVERLOADED"));
    assert_eq!((desk.asked.len(), desk.client.interest().done), (1, true));
}

#[test]
fn writes_that_wait_for_their_key_count_against_the_bound_of_a_connection() {
    let mut desk = Desk::new(0);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$200000\r\n{}\r\n", "v".repeat(200_000));
    desk.say(&set.repeat(50));
    assert_eq!(desk.asked.len(), 1);
    assert!(!desk.client.interest().read);
    assert!(desk.client.pipeline.held_bytes() < 2 * CONNECTION_REPLY_BYTES_MAX);
}

#[test]
fn a_request_that_is_dropped_at_any_byte_gets_one_error_and_the_next_one_runs() {
    let resp = ("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nvalue\r\n", "PING\r\n", 4, "+PONG");
    let json = ("{\"cmd\":\"SET\",\"key\":1,\"value\":2}\n", "{\"cmd\":\"PING\"}\n", 1, "true");
    for (request, ping, head_bytes, pong) in [resp, json] {
        for cut in head_bytes..request.len() {
            let mut desk = Desk::new(0);
            desk.say(&request[..cut]);
            assert!(desk.client.drop_request(), "{cut}");
            desk.say(&request[cut..]);
            desk.say(ping);
            let heard = desk.hear(999);
            let lines: Vec<&str> = heard.lines().collect();
            assert!(desk.asked.is_empty() && lines.len() == 2, "{cut}: {heard}");
            assert!(lines[0].contains("still arriving") && lines[1].contains(pong), "{heard}");
        }
    }
}

#[test]
fn a_transaction_whose_memory_was_taken_is_aborted() {
    let mut desk = Desk::new(0);
    desk.say(&format!("MULTI\r\nSET k {}\r\n", "v".repeat(20_000)));
    assert_eq!(desk.hear(99), "+OK\r\n+QUEUED\r\n");
    assert!(desk.client.drop_request());
    assert!(desk.client.kept_bytes() < PRESSED_READ_BYTES);
    desk.say("SET other v\r\nEXEC\r\n");
    assert!(desk.hear(999).contains("-EXECABORT") && desk.asked.is_empty());
}
