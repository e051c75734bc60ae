//! Resolves the seeds that are host names, and finds out whether a silent seed is a client port.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use peerage_core::cluster::Cluster;
use peerage_core::limits::NODES_MAX;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use crate::threads::control::Control;

/// Time between two lookups of a name while the node belongs to no cluster.
const LOOKUP_INTERVAL_UNJOINED: Duration = Duration::from_millis(250);
/// The same for a member, which needs its seeds only when the other members have moved.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two looks for silent seeds, and the time that a probe may take.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Most bytes that are read of the answer to a probe.
const ANSWER_BYTES_MAX: u64 = 16 * 1024;

/// Whether a seed is a host name and not an address.
pub(crate) fn is_name(seed: &str) -> bool {
    seed.parse::<SocketAddr>().is_err()
}

/// Tells the control plane what a name resolves to, for as long as the node runs. After a failed
/// lookup the last addresses stay.
pub(crate) async fn resolve(control: Rc<Control>, name: String) {
    loop {
        if let Ok(found) = lookup_host(&name).await {
            let addrs: BTreeSet<String> = found.take(NODES_MAX).map(|at| at.to_string()).collect();
            control.update(|plane| plane.set_seed_addresses(&name, addrs.into_iter().collect()));
        }
        let is_member = control.shared.view.borrow().layout.is_some();
        sleep(if is_member { LOOKUP_INTERVAL } else { LOOKUP_INTERVAL_UNJOINED }).await;
    }
}

/// Sends one client request to each seed that accepts connections but completes no handshake.
pub(crate) async fn find_client_ports(control: Rc<Control>) {
    let mut probed = BTreeSet::new();
    loop {
        sleep(PROBE_INTERVAL).await;
        let silent = control.inspect(Cluster::silent_seeds);
        probed.retain(|addr| silent.contains(addr));
        for addr in silent {
            if probed.contains(&addr) {
                continue;
            }
            let Ok(Ok(stream)) = timeout(PROBE_INTERVAL, TcpStream::connect(&addr)).await else {
                continue;
            };
            if let Ok(Ok(info)) = timeout(PROBE_INTERVAL, ask_for_info(stream)).await
                && info["ok"].is_boolean()
            {
                let port = info["cluster_port"].as_u64();
                control.update(|plane| plane.on_seed_is_client_port(&addr, port));
            }
            probed.insert(addr);
        }
    }
}

async fn ask_for_info(mut stream: TcpStream) -> io::Result<serde_json::Value> {
    stream.write_all(b"{\"cmd\":\"INFO\"}\n").await?;
    let mut line = String::new();
    BufReader::new(stream.take(ANSWER_BYTES_MAX)).read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}
