//! Tests of the client connection state machine, driven step by step without a socket.

use std::sync::atomic::AtomicU64;

use peerage_core::api::{Op, Page, Read};
use peerage_core::causality::{Actor, Dot, Entry, NodeId, PartitionClock, VersionVector};
use peerage_core::cluster::{Phase, RollbackStatus, View};
use peerage_core::config::Config;
use peerage_core::hash::{Key, Token};
use peerage_core::time::{Hlc, Now};

use super::*;

/// A client connection and a fake shell whose inbox accepts `room` requests.
struct Harness {
    client: Client,
    config: Config,
    view: View,
    write_seq: AtomicU64,
    room: usize,
    /// Without one, a request that is throttled gets its turn at once.
    throttle: Option<Throttle>,
    asked: Vec<(u32, Op)>,
}

impl Harness {
    fn new(first_request: u32) -> Self {
        let view = View {
            me: NodeId::default(),
            name: String::from("n1"),
            actor: None,
            phase: Phase::Member,
            recall: RollbackStatus::Whole,
            layout: None,
            settled_at: None,
            members: std::collections::BTreeMap::new(),
        };
        let config = Config::default();
        let client = Client::new(config.value_bytes_max, None, first_request);
        let write_seq = AtomicU64::new(0);
        Self {
            client,
            config,
            view,
            write_seq,
            room: usize::MAX,
            throttle: None,
            asked: Vec::new(),
        }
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
        loop {
            let mut empty = Throttle::default();
            let throttle = self.throttle.as_mut().unwrap_or(&mut empty);
            self.client.advance(&facts, (throttle, 0), |number, request| {
                asked.push((number, request.op));
                asked.len() < room
            });
            if self.throttle.is_some() || !self.client.is_throttled() {
                break;
            }
        }
    }

    fn say(&mut self, text: &str) {
        self.client.on_bytes(text.as_bytes());
        self.advance();
    }

    /// Reads up to `bytes` bytes of output, as the client would.
    fn receive(&mut self, bytes: usize) -> String {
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
    Reply::Read(Read { context, vector_clock, unsettled, ..Read::of(siblings, None) })
}

fn key_of(op: &Op) -> &[u8] {
    let Op::Get { key } = op else { panic!("{op:?}") };
    &key.bytes
}

#[test]
fn answers_leave_in_the_order_of_the_calls_whatever_the_order_of_the_replies() {
    let mut harness = Harness::new(u32::MAX);
    harness.say("GET a\r\nGET b\r\nPING\r\nGET c");
    assert_eq!(harness.asked.iter().map(|(_, op)| key_of(op)).collect::<Vec<_>>(), [b"a", b"b"]);
    let (a, b) = (harness.asked[0].0, harness.asked[1].0);
    assert_eq!((a, b), (u32::MAX, 0));
    harness.client.on_reply(b, value(1));
    harness.advance();
    assert_eq!(harness.receive(99), "");
    harness.client.on_reply(a, value(2));
    harness.advance();
    assert_eq!(harness.receive(99), "$2\r\nvv\r\n$1\r\nv\r\n+PONG\r\n");
}

#[test]
fn a_reply_for_a_closed_connection_is_not_given_to_its_successor() {
    let mut harness = Harness::new(7);
    harness.say("GET a\r\n");
    harness.client.on_reply(6, value(1));
    harness.client.on_reply(8, value(1));
    harness.client.on_reply(7, value(3));
    harness.client.on_reply(7, value(1));
    harness.advance();
    assert_eq!(harness.receive(99), "$3\r\nvvv\r\n");
    assert_eq!(harness.client.next_request(), 8);
}

#[test]
fn a_connection_has_a_bounded_number_of_requests_and_calls() {
    let mut harness = Harness::new(0);
    harness.client.reply_bytes = 0;
    harness.say(&"GET a\r\n".repeat(CONNECTION_REQUESTS_MAX + 10));
    assert_eq!(harness.asked.len(), CONNECTION_REQUESTS_MAX);
    assert!(!harness.client.interest().read);
    // An out-of-order reply frees no slot, because answers are sent in call order.
    harness.client.on_reply(5, value(1));
    harness.advance();
    assert_eq!(harness.asked.len(), CONNECTION_REQUESTS_MAX);
    harness.client.on_reply(0, value(1));
    harness.advance();
    assert_eq!(harness.asked.len(), CONNECTION_REQUESTS_MAX + 1);
    assert!(!harness.client.interest().read);
    // Only a reply resumes it; retrying at once would spin forever.
    assert!(!harness.client.can_resume());
}

#[test]
fn a_throttled_connection_is_not_read_and_its_request_is_counted() {
    let mut harness = Harness::new(0);
    harness.throttle = Some(Throttle::default());
    let set = |key| {
        format!("*3\r\n$3\r\nSET\r\n$1\r\n{key}\r\n$1000000\r\n{}\r\n", "v".repeat(1_000_000))
    };
    harness.say(&set('a'));
    let kept_bytes = harness.client.kept_bytes();
    harness.say(&set('b'));
    assert_eq!(harness.asked.len(), 1);
    assert!(!harness.client.interest().read && !harness.client.can_resume());
    assert!(harness.client.kept_bytes() >= kept_bytes + 1_000_000);

    let throttle = harness.throttle.as_mut().unwrap();
    throttle.finish(harness.client.permit(0).unwrap(), Mono(0), &value(0));
    assert_eq!(throttle.next_turn(Now::default()), Some(0));
    harness.advance();
    assert_eq!((harness.asked.len(), harness.client.interest().read), (2, true));
}

#[test]
fn calls_that_wait_for_each_other_are_counted_and_few_under_pressure() {
    for (is_under_pressure, calls) in [(false, CONNECTION_REQUESTS_MAX), (true, REQUESTS_MIN)] {
        let mut harness = Harness::new(0);
        harness.client.set_pressure(is_under_pressure, false);
        harness.say(&"INCR a\r\n".repeat(2 * CONNECTION_REQUESTS_MAX));
        assert_eq!(harness.client.pipeline.len(), calls);
        assert!(harness.client.kept_bytes() > calls * CALL_BYTES);
    }
}

#[test]
fn many_keys_are_counted_and_refused_once_memory_is_full() {
    let keys = (0..100).map(|key| key.to_string()).collect::<Vec<_>>().join(" ");
    for command in ["MGET", "DEL", "EXISTS", "WATCH"] {
        let (mut ample, mut full) = (Harness::new(0), Harness::new(0));
        ample.say(&format!("{command} {keys}\r\n"));
        assert!(ample.client.kept_bytes() > 20_000, "{command}");
        full.client.set_pressure(true, true);
        full.say(&format!("{command} {keys}\r\nPING\r\n"));
        let heard = full.receive(999);
        assert!(heard.starts_with("-OVERLOADED") && heard.ends_with("+PONG\r\n"), "{heard}");
        assert!(full.asked.is_empty());
    }
}

#[test]
fn the_low_water_mark_covers_an_incomplete_request() {
    let mut harness = Harness::new(0);
    for (said, awaited) in [
        ("", 1),
        ("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$10", 1),
        ("00\r\nabc", 999),
        (&"d".repeat(997), 2),
        ("\r\nGET k\r\n", 1),
        // An oversized argument is discarded as it arrives.
        ("*2\r\n$3\r\nGET\r\n$400000000\r\nabc", 399_999_999),
    ] {
        harness.say(said);
        assert_eq!(harness.client.awaited_bytes(), awaited, "{said}");
    }
    let mut harness = Harness::new(0);
    harness.say("GET a\r\nGET b\r\n");
    harness.client.on_reply(0, value(CONNECTION_REPLY_BYTES_MAX));
    harness.advance();
    assert_eq!(harness.client.awaited_bytes(), usize::MAX, "it must read first");
    harness.receive(usize::MAX);
    harness.advance();
    assert_eq!(harness.client.awaited_bytes(), 1);
}

#[test]
fn a_client_that_does_not_read_is_not_read_from() {
    let mut harness = Harness::new(0);
    harness.say("GET a\r\nGET b\r\n");
    harness.client.on_reply(0, value(CONNECTION_REPLY_BYTES_MAX));
    harness.advance();
    harness.say("GET c\r\n");
    assert_eq!(harness.asked.len(), 2);
    let interest = harness.client.interest();
    assert_eq!(interest, Interest { read: false, write: true, done: false });
    assert!(!harness.client.can_resume());
    harness.receive(100);
    assert!(harness.client.can_resume());
    harness.advance();
    assert_eq!(harness.asked.len(), 3);
    assert!(harness.client.interest().read);
}

#[test]
fn a_call_larger_than_the_bound_of_unread_bytes_is_still_answered() {
    let mut harness = Harness::new(0);
    let keys: Vec<String> =
        (0..CONNECTION_REQUESTS_MAX + 100).map(|index| format!("k{index}")).collect();
    harness.say(&format!("MGET {}\r\n", keys.join(" ")));
    let mut answered = 0;
    while answered < harness.asked.len() {
        harness.client.on_reply(u32::try_from(answered).unwrap(), value(2_000));
        answered += 1;
        harness.advance();
    }
    assert_eq!(answered, keys.len());
    assert!(harness.receive(usize::MAX).starts_with(&format!("*{}\r\n", keys.len())));
}

#[test]
fn answers_wait_in_their_replies_while_the_client_reads_nothing() {
    let mut harness = Harness::new(0);
    harness.say(&"GET a\r\n".repeat(10));
    for number in 0..10 {
        harness.client.on_reply(number, value(CONNECTION_REPLY_BYTES_MAX));
    }
    for _ in 0..10 {
        harness.advance();
        assert!(harness.client.outgoing.len() < 2 * CONNECTION_REPLY_BYTES_MAX);
        assert!(!harness.client.can_resume());
        harness.receive(CONNECTION_REPLY_BYTES_MAX / 2);
    }
    let mut heard = 10 * (CONNECTION_REPLY_BYTES_MAX / 2);
    while harness.client.interest().write {
        heard += harness.receive(usize::MAX).len();
        harness.advance();
    }
    assert_eq!(heard, 10 * (CONNECTION_REPLY_BYTES_MAX + "$1048576\r\n\r\n".len()));
}

#[test]
fn a_large_value_is_copied_when_it_can_leave_and_the_next_one_follows_by_itself() {
    let mut harness = Harness::new(0);
    harness.say(&"GET a\r\n".repeat(5));
    (0..5).for_each(|number| harness.client.on_reply(number, value(ENCODED_BYTES)));
    let answer = ENCODED_BYTES + "$65536\r\n\r\n".len();
    for left in (0..5).rev() {
        harness.advance();
        assert_eq!(harness.client.outgoing.len(), answer);
        harness.receive(usize::MAX);
        assert_eq!(harness.client.can_resume(), left > 0);
    }
}

#[test]
fn large_replies_leave_room_for_fewer_requests() {
    let mut harness = Harness::new(0);
    harness.say("GET a\r\n");
    harness.client.on_reply(0, value(CONNECTION_REPLY_BYTES_MAX / 2));
    harness.advance();
    harness.receive(usize::MAX);
    harness.say(&"GET a\r\n".repeat(100));
    assert_eq!(harness.asked.len(), 1 + REQUESTS_MIN);
    assert!(!harness.client.can_resume());
}

#[test]
fn under_memory_pressure_a_connection_runs_one_request_at_a_time() {
    let mut harness = Harness::new(0);
    harness.client.set_pressure(true, false);
    harness.say(&"GET a\r\n".repeat(3));
    assert_eq!(harness.asked.len(), 1);
    assert!(!harness.client.can_resume());
    harness.client.on_reply(0, value(1));
    harness.advance();
    assert_eq!(harness.asked.len(), 1, "one is unread");
    assert!(!harness.client.can_resume());
    harness.receive(99);
    assert!(harness.client.can_resume());
    harness.advance();
    assert_eq!(harness.asked.len(), 2);
    // The reply did not fit in memory, so the next one would not either.
    harness.client.on_out_of_memory(1, CONNECTION_REPLY_BYTES_MAX);
    harness.advance();
    assert!(harness.receive(999).starts_with("-OVERLOADED"));
    harness.advance();
    assert_eq!(harness.asked.len(), 2);
    assert!(!harness.client.can_resume());
    harness.client.set_pressure(true, true);
    assert!(harness.client.waits_for_memory());
    harness.client.set_pressure(false, false);
    harness.advance();
    assert_eq!(harness.asked.len(), 3);
    // Expected replies count as memory, and a client that expects large ones waits when it is full.
    assert!(harness.client.kept_bytes() > CONNECTION_REPLY_BYTES_MAX / 2);
    harness.client.set_pressure(true, true);
    assert!(harness.client.waits_for_memory());
}

#[test]
fn under_memory_pressure_the_keys_of_one_call_overlap_while_their_replies_are_small() {
    let keys: Vec<String> = (0..500).map(|number| number.to_string()).collect();
    for (reply_bytes, asked) in [(1, 100..501), (PRESSURE_REPLY_BYTES, 51..52)] {
        let mut harness = Harness::new(0);
        harness.client.set_pressure(true, false);
        harness.say(&format!("MGET {}\r\n", keys.join(" ")));
        for number in 0..50 {
            harness.client.on_reply(number, value(reply_bytes));
            harness.advance();
        }
        assert!(asked.contains(&harness.asked.len()), "{}", harness.asked.len());
    }
}

#[test]
fn a_call_with_more_keys_than_the_memory_of_all_clients_holds_is_refused() {
    let mut harness = Harness::new(0);
    harness.client.codec.set_bytes_max(1_024);
    harness.say("DEL a b c d e\r\n");
    assert!(harness.receive(999).contains("allows 4 keys in a command; nothing was applied"));
    assert!(harness.asked.is_empty());
    harness.say("DEL a b c d\r\n");
    assert_eq!(harness.asked.len(), 4);
}

#[test]
fn a_large_write_that_fills_the_memory_is_not_refused_for_an_earlier_large_reply() {
    let mut harness = Harness::new(0);
    harness.say("GET a\r\n");
    harness.client.on_reply(0, value(20_000));
    harness.advance();
    harness.receive(30_000);
    harness.say(&format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$50000\r\n{}", "v".repeat(50_000)));
    harness.client.set_pressure(true, true);
    harness.say("\r\n");
    assert_eq!((harness.asked.len(), harness.receive(999).as_str()), (2, ""));
}

#[test]
fn a_call_that_waits_for_memory_does_not_keep_any() {
    let mut harness = Harness::new(0);
    harness.client.set_pressure(true, false);
    harness.say("MGET a b c d\r\nGET e\r\n");
    harness.client.on_reply(0, value(60_000));
    harness.advance();
    harness.client.on_out_of_memory(1, 60_000);
    harness.advance();
    assert!(harness.receive(999).starts_with("-OVERLOADED"));
    assert_eq!((harness.asked.len(), harness.client.pipeline.held_bytes()), (2, 0));
    assert!(!harness.client.can_resume());
    // Buffered requests that are not decoded yet do not hold on to memory either.
    let more = 10_000;
    harness.say(&"GET f\r\n".repeat(more));
    let mut refused = 0;
    while harness.client.interest().write {
        refused += harness.receive(usize::MAX).matches("-OVERLOADED").count();
        harness.advance();
    }
    assert!(refused > more / 2, "{refused}");
    assert!(harness.client.kept_bytes() < 2 * PRESSURE_READ_BYTES);
    assert_eq!(harness.asked.len(), 2);
}

#[test]
fn a_half_closed_connection_is_answered_before_it_ends() {
    let mut harness = Harness::new(0);
    harness.say("GET a\r\nPING\r\n");
    harness.client.on_end();
    assert!(!harness.client.interest().done);
    harness.client.on_reply(0, value(1));
    harness.advance();
    assert!(!harness.client.interest().done);
    assert_eq!(harness.receive(99), "$1\r\nv\r\n+PONG\r\n");
    assert!(harness.client.interest().done);
}

#[test]
fn nothing_after_quit_is_done() {
    let mut harness = Harness::new(0);
    harness.say("QUIT\r\nGET a\r\n");
    assert!(harness.asked.is_empty());
    assert_eq!(harness.receive(99), "+OK\r\n");
    assert!(harness.client.interest().done);
}

#[test]
fn a_full_inbox_stops_a_connection_until_it_is_resumed() {
    let mut harness = Harness::new(0);
    harness.room = 2;
    harness.say("GET a\r\nGET b\r\nGET c\r\n");
    assert_eq!(harness.asked.len(), 2);
    assert!(harness.client.can_resume());
    assert!(!harness.client.interest().read);
    harness.room = 99;
    harness.advance();
    assert_eq!(harness.asked.len(), 3);
    assert!(harness.client.interest().read);
}

#[test]
fn a_call_blocked_on_unread_output_resumes_when_it_is_read() {
    let mut harness = Harness::new(0);
    let keys: Vec<String> = (0..100).map(|index| format!("k{index}")).collect();
    harness.say(&format!("GET a\r\nMGET {}\r\n", keys.join(" ")));
    for number in 1..u32::try_from(harness.asked.len()).unwrap() {
        harness.client.on_reply(number, value(50_000));
    }
    harness.client.on_reply(0, value(CONNECTION_REPLY_BYTES_MAX));
    harness.advance();
    assert!(!harness.client.can_resume());
    harness.receive(usize::MAX);
    assert!(harness.client.can_resume());
    let asked = harness.asked.len();
    harness.advance();
    assert!(harness.asked.len() > asked);
    assert!(!harness.client.can_resume());
}

#[test]
fn answers_that_need_no_shard_count_like_the_others() {
    let mut harness = Harness::new(0);
    let echo = format!("*2\r\n$4\r\nECHO\r\n$200000\r\n{}\r\n", "e".repeat(200_000));
    for _ in 0..50 {
        harness.say(&echo);
    }
    assert!(!harness.client.interest().read);
    assert!(harness.client.pipeline.held_bytes() < 2 * CONNECTION_REPLY_BYTES_MAX);
    let mut heard = 0;
    while harness.client.interest().write {
        heard += harness.receive(usize::MAX).len();
        harness.advance();
    }
    assert_eq!(heard, 50 * "$200000\r\n\r\n".len() + 50 * 200_000);
    assert_eq!(harness.client.pipeline.held_bytes(), 0);
}

#[test]
fn keys_that_are_only_counted_are_not_kept() {
    let mut harness = Harness::new(0);
    harness.say("{\"cmd\":\"COUNT\",\"prefix\":\"k\"}\n");
    for page in 1..=20 {
        let key = |index| (Key::plain(format!("k{index}")), None);
        let items = (0..1_000).map(key).collect();
        let next = Token(page);
        let number = harness.asked.last().unwrap().0;
        harness.client.on_reply(number, Reply::Page(Page { items, next }));
        harness.advance();
    }
    assert_eq!(harness.asked.len(), 21);
    assert_eq!(harness.client.pipeline.held_bytes(), 0);
}

#[test]
fn a_paged_call_does_not_wait_for_memory_held_by_later_calls() {
    let mut harness = Harness::new(0);
    harness.say("{\"cmd\":\"COUNT\",\"prefix\":\"k\"}\n{\"cmd\":\"GET\",\"key\":\"a\"}\n");
    harness.say("{\"cmd\":\"GET\",\"key\":\"b\"}\n");
    harness.client.set_pressure(true, false);
    harness.client.on_reply(1, value(60_000));
    harness.client.on_out_of_memory(2, 60_000);
    let items = vec![(Key::plain("k"), None)];
    harness.client.on_reply(0, Reply::Page(Page { items, next: Token(1) }));
    harness.advance();
    let heard = harness.receive(usize::MAX);
    assert!(heard.contains("overloaded"), "{heard} {:?}", harness.asked.len());
    assert_eq!(harness.client.pipeline.held_bytes(), 0);
}

/// Regression: 500 idle connections that had each written a large value held 500 MB, almost none of
/// which was accounted for.
#[test]
fn a_large_request_does_not_stay_in_memory_with_its_connection() {
    for behind in ["", "*"] {
        let mut harness = Harness::new(0);
        let value = "x".repeat(100_000);
        harness.say(&format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n{value}\r\n{behind}"));
        let Some((_, Op::Put { key, value, .. })) = harness.asked.pop() else { panic!("no put") };
        drop(key);
        assert!(value.is_unique(), "with {behind:?} behind it");
        assert_eq!(&*harness.client.incoming, behind.as_bytes());
    }
}

#[test]
fn a_large_answer_counts_until_its_memory_is_given_back() {
    let mut harness = Harness::new(0);
    harness.say(&format!("*2\r\n$4\r\nECHO\r\n$100000\r\n{}\r\n", "x".repeat(100_000)));
    harness.receive(50_000);
    assert!(harness.client.kept_bytes() > 100_000);
    assert!(harness.receive(usize::MAX).ends_with("x\r\n"));
    assert_eq!(harness.client.kept_bytes(), 0);
    assert!(!harness.client.outgoing.edit().try_reclaim(1));
}

/// Makes the connection find that its client has stopped reading.
fn sweep_twice(harness: &mut Harness) {
    assert!(!harness.client.on_sweep());
    assert!(harness.client.on_sweep());
    harness.advance();
}

#[test]
fn a_client_that_only_writes_is_read_from_and_one_that_reads_slowly_is_not() {
    let mut harness = Harness::new(0);
    harness.say("GET a\r\n");
    harness.client.on_reply(0, value(2 * CONNECTION_REPLY_BYTES_MAX));
    harness.advance();
    for _ in 0..5 {
        assert!(!harness.client.on_sweep());
        harness.receive(1);
        assert!(!harness.client.interest().read);
    }
    sweep_twice(&mut harness);
    let pings = 500_000;
    for _ in 0..pings / 10_000 {
        assert!(harness.client.interest().read);
        harness.say(&"PING\r\n".repeat(10_000));
    }
    let mut pongs = 0;
    while harness.client.interest().write {
        pongs += harness.receive(usize::MAX).matches("+PONG").count();
        harness.advance();
    }
    assert_eq!(pongs, pings);
}

#[test]
fn a_backlog_that_outgrows_memory_is_answered_with_one_error() {
    let mut harness = Harness::new(0);
    harness.say("GET a\r\n");
    harness.client.on_reply(0, value(2 * CONNECTION_REPLY_BYTES_MAX));
    harness.advance();
    assert!(!harness.client.drop_backlog(&harness.view), "nothing was read ahead");
    sweep_twice(&mut harness);
    harness.say("DEL a\r\n");
    assert!(harness.client.drop_backlog(&harness.view));
    assert!(harness.client.interest().read, "it may have more to write before it reads");
    harness.say("DEL b\r\n");
    harness.receive(usize::MAX);
    harness.advance();
    assert!(harness.receive(usize::MAX).starts_with("-OVERLOADED"));
    assert_eq!((harness.asked.len(), harness.client.interest().done), (1, true));
}

#[test]
fn a_backlog_is_dropped_even_if_the_socket_has_just_taken_a_few_bytes() {
    let mut harness = Harness::new(0);
    harness.say("GET a\r\n");
    harness.client.on_reply(0, value(2 * CONNECTION_REPLY_BYTES_MAX));
    harness.advance();
    sweep_twice(&mut harness);
    harness.say("DEL a\r\n");
    harness.receive(100);
    harness.advance();
    assert!(harness.client.drop_backlog(&harness.view));
}

#[test]
fn writes_that_wait_for_their_key_count_against_the_bound_of_a_connection() {
    let mut harness = Harness::new(0);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$200000\r\n{}\r\n", "v".repeat(200_000));
    harness.say(&set.repeat(50));
    assert_eq!(harness.asked.len(), 1);
    assert!(!harness.client.interest().read);
    assert!(harness.client.pipeline.held_bytes() < 2 * CONNECTION_REPLY_BYTES_MAX);
}

#[test]
fn a_request_that_is_dropped_at_any_byte_gets_one_error_and_the_next_one_runs() {
    let resp = ("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nvalue\r\n", "PING\r\n", 4, "+PONG");
    let json = ("{\"cmd\":\"SET\",\"key\":1,\"value\":2}\n", "{\"cmd\":\"PING\"}\n", 1, "true");
    for (request, ping, head_bytes, pong) in [resp, json] {
        for cut in head_bytes..request.len() {
            let mut harness = Harness::new(0);
            harness.say(&request[..cut]);
            assert!(harness.client.drop_request(), "{cut}");
            harness.say(&request[cut..]);
            harness.say(ping);
            let heard = harness.receive(999);
            let lines: Vec<&str> = heard.lines().collect();
            assert!(harness.asked.is_empty() && lines.len() == 2, "{cut}: {heard}");
            assert!(lines[0].contains("still arriving") && lines[1].contains(pong), "{heard}");
        }
    }
}

#[test]
fn a_transaction_whose_memory_was_taken_is_aborted() {
    let mut harness = Harness::new(0);
    harness.say(&format!("MULTI\r\nSET k {}\r\n", "v".repeat(20_000)));
    assert_eq!(harness.receive(99), "+OK\r\n+QUEUED\r\n");
    assert!(harness.client.drop_request());
    assert!(harness.client.kept_bytes() < PRESSURE_READ_BYTES);
    harness.say("SET other v\r\nEXEC\r\n");
    assert!(harness.receive(999).contains("-EXECABORT") && harness.asked.is_empty());
}

#[test]
fn a_long_search_stops_when_the_input_ends_and_a_short_one_does_not() {
    for (has_ended, after_ms, pages) in [(true, 60_000, 1), (true, 10, 2), (false, 60_000, 2)] {
        let mut harness = Harness::new(0);
        harness.say("KEYS rare*\r\n");
        if has_ended {
            harness.client.on_end();
        }
        harness.client.abandon_search(Mono(0).plus_ms(after_ms));
        harness.client.on_reply(0, Reply::Page(Page { items: Vec::new(), next: Token(1 << 60) }));
        harness.advance();
        assert_eq!(harness.asked.len(), pages);
        assert_eq!(harness.receive(1) == "-", pages == 1, "a partial list is never sent");
    }
}

#[test]
fn a_command_that_names_its_connections_looks_at_no_others() {
    let mut slab = slab::Slab::default();
    (1..=10_000).for_each(|id| _ = slab.take(id));
    slab.leave(9, 0);
    for (line, count) in [
        ("CLIENT TRACKING ON REDIRECT 7", 1),
        ("CLIENT INFO", 1),
        ("CLIENT UNBLOCK 7", 1),
        ("CLIENT KILL TYPE normal ID 7", 1),
        ("CLIENT LIST ID 7 8 9 20000", 2),
        ("CLIENT LIST", 9_999),
    ] {
        let mut harness = Harness::new(0);
        harness.say(&format!("{line}\r\n"));
        let query = harness.client.clients_call().and_then(ClientsCall::take_query).unwrap();
        assert_eq!(slab.candidates(&query, 1).len(), count, "{line}");
    }
}
