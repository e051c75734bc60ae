//! Load at a fixed arrival rate.
//!
//! Request n is due at n / rate seconds, and the next free connection sends it. Its latency runs
//! from the time at which it was due, so a stall counts against every request that it delays: there
//! is no coordinated omission. Each connection has a thread, because tokio's timers round up to a
//! millisecond.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use hdrhistogram::Histogram;
use peerage::load::{Mix, Operation, Outcome, Plan, Tally, Wire, key, value};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

/// Time for the threads to start and to make one request each, which is not measured.
const WARM_UP: Duration = Duration::from_millis(200);
const REPLY_WITHIN: Duration = Duration::from_secs(10);

/// What the connections share.
struct Schedule<'a> {
    plan: &'a Plan,
    rate: u32,
    start: Instant,
    next: AtomicU32,
    latency: Mutex<Histogram<u64>>,
}

/// Sends `rate` requests for each second of the plan. `Err` means that one of them failed.
pub(crate) fn run<W: Wire>(plan: &Plan, wire: impl Fn() -> W, rate: u32) -> Result<Tally, String> {
    let latency = Mutex::new(Histogram::new(3).expect("three digits are allowed"));
    let start = Instant::now() + WARM_UP;
    let schedule = Schedule { plan, rate, start, next: AtomicU32::new(0), latency };
    thread::scope(|scope| {
        let addrs = plan.addrs.iter().cycle().take(plan.clients).zip(plan.seed..);
        let spawn = |(addr, seed): (&String, u64)| {
            let (addr, wire, schedule) = (addr.clone(), wire(), &schedule);
            let serve = move || schedule.serve(&addr, wire, seed);
            scope.spawn(serve)
        };
        let threads: Vec<_> = addrs.map(spawn).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no thread panics"))
    })
    .map_err(|error| error.to_string())?;
    let latency = schedule.latency.into_inner().expect("no thread panics");
    let (done, elapsed) = (latency.len(), start.elapsed());
    Ok(Tally { done, absent: 0, failed: 0, first_failure: None, elapsed, latency })
}

impl Schedule<'_> {
    fn serve(&self, addr: &str, mut wire: impl Wire, seed: u64) -> io::Result<()> {
        let mut stream = TcpStream::connect(addr)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_WITHIN))?;
        let (mut draws, value) = (StdRng::seed_from_u64(seed), &value(self.plan.value_bytes));
        let (mut out, mut replies) = (Vec::new(), Vec::new());
        let mut request = || {
            let key = &key(draws.random_range(0..self.plan.keys));
            let is_read = self.plan.mix == Mix::Get;
            let chosen =
                if is_read { Operation::Get { key } } else { Operation::Set { key, value } };
            out.clear();
            wire.put(&chosen, &mut out);
            stream.write_all(&out)?;
            read_reply(&mut stream, &mut wire, &mut replies)
        };
        request()?;
        while let Some(due) = self.claim() {
            while let Some(left) = due.checked_duration_since(Instant::now()) {
                thread::park_timeout(left);
            }
            request()?;
            let nanoseconds = u64::try_from(due.elapsed().as_nanos()).unwrap_or(u64::MAX);
            let mut latency = self.latency.lock().expect("no thread panics");
            latency.record(nanoseconds).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Takes the next request and returns when it is due; `None` after the last one.
    fn claim(&self) -> Option<Instant> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let offset = Duration::from_secs(number.into()) / self.rate;
        (offset < self.plan.time).then(|| self.start + offset)
    }
}

fn read_reply(stream: &mut TcpStream, wire: &mut impl Wire, bytes: &mut Vec<u8>) -> io::Result<()> {
    let mut buffer = [0; 4_096];
    loop {
        match stream.read(&mut buffer)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => bytes.extend_from_slice(&buffer[..read]),
        }
        if let Some((length, outcome)) = wire.take(bytes).map_err(io::Error::other)? {
            bytes.drain(..length);
            return match outcome {
                Outcome::Done | Outcome::Absent => Ok(()),
                Outcome::Failed(why) => Err(io::Error::other(why)),
            };
        }
    }
}
