//! The Rust client's part of `interfaces.py`: prints the median time of one call, in microseconds.

#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::hint::black_box;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use peerage::client::{Client, Error};

const SLICE: Duration = Duration::from_millis(150);
const BATCH_KEYS: usize = 100;

#[derive(Parser, Debug)]
struct Arguments {
    addr: String,
    work: Work,
    /// The length of each value, in bytes.
    size: usize,
    /// Cargo passes this to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Work {
    Set,
    Get,
    Batch,
    GetHash,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let Arguments { addr, work, size, .. } = Arguments::parse();
    let (mut client, value) = (Client::new([addr]), "v".repeat(size));
    let items: Vec<_> = (0..BATCH_KEYS).map(|number| (format!("item:{number}"), &value)).collect();
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.len() < 3 || began.elapsed() < SLICE {
        let called = Instant::now();
        match work {
            Work::Set => _ = client.set("key", &value).await?,
            Work::Get => _ = black_box(client.get("key").await?),
            Work::Batch => _ = client.bulk_set(&items).await?,
            Work::GetHash => _ = black_box(client.get_typed("hash").await?),
        }
        times.push(called.elapsed());
    }
    times.sort_unstable();
    println!("{}", times[times.len() / 2].as_micros());
    Ok(())
}
