//! The peer handshake, and the choice between duplicate connections.
//!
//! ```text
//! dialler  -> Hello        my identity, and the lane of this link
//! answerer -> HelloAck     my identity    (or Refused, with the reason)
//! dialler  -> HelloAck     confirmation   (or Refused)
//! ```
//!
//! If the nodes share a secret, they authenticate first (see `auth`), and the hello must come from
//! the authenticated node. A hello in another peer protocol is refused. Both sides then log the two
//! protocols, and show them in their status.
//!
//! Replacing a link loses the messages on it, so a dialler that already has a control link to the
//! answerer does not confirm. If two nodes confirm at once, each lane keeps the connection dialled
//! by the smaller node id; both sides decide this independently. A connection from a newer
//! generation of a node (after a restart) replaces all connections of the older one.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use peerage_core::causality::NodeId;
use peerage_core::cluster::{Claim, Hello, Input, Secret, split_zone};
use peerage_core::wire::ProtocolMismatch;
use peerage_core::wire::peer::{self, Frame, FrameError, Greeting, Link as Lane};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::auth::AuthStream;
use super::links::{self, Link, LinkSocket, PeerLinks};
use super::{auth, locations, transport};
use crate::panic;
use crate::threads::control::Control;
use crate::threads::shard::Mail;
use crate::tls::Stream;

/// The handshake timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of data links between two nodes.
const LANES_MAX: u16 = 4;

/// A connection that has completed the handshake.
struct PeerConnection {
    stream: Stream,
    received: BytesMut,
    hello: Hello,
    lane: Lane,
    dialer: NodeId,
    secret: Option<Secret>,
}

/// What the dialler learns from a handshake.
struct Greeted {
    hello: Hello,
    received: BytesMut,
    /// Whether the connection was left unconfirmed, because the nodes are already linked.
    is_spare: bool,
}

/// The outcome of registering a connection as a link.
enum Registration {
    /// The connection is now a link.
    Registered(Arc<Link>),
    /// A duplicate: another connection for the same peer and lane is kept.
    Spare,
    /// It is from an earlier generation of the peer, or is a data link without a control link.
    Stale,
}

/// Dials a control link to `addr`, and returns the id of the node that answered.
pub(crate) async fn dial(control: &Rc<Control>, addr: &str) -> Result<NodeId, String> {
    let (met, is_spare) = connect_and_handshake(control, addr, Lane::Control).await?;
    let (node, hello) = (met.hello.node, met.hello.clone());
    match if is_spare { Registration::Spare } else { register(control, met) } {
        Registration::Registered(link) => {
            control.step(Input::LinkUp { hello, dialed: Some(addr.to_owned()) });
            let lanes = control.shared.shard_count().min(LANES_MAX);
            for number in 0..u8::try_from(lanes).expect("there are at most four lanes") {
                let (addr, lane) = (addr.to_owned(), Lane::Data(number));
                let task = keep_lane(Rc::clone(control), addr, Arc::clone(&link), lane);
                panic::spawn(&control.shared, "the data link dialer", task);
            }
        }
        // The node is already linked, but the control plane learns that it has this address.
        Registration::Spare => {
            control.step(Input::LinkUp { hello, dialed: Some(addr.to_owned()) });
        }
        Registration::Stale => return Err(String::from("an earlier process of the node answered")),
    }
    Ok(node)
}

/// Runs the handshake on a connection that has come in from `ip`.
pub(crate) async fn answer(control: Rc<Control>, stream: TcpStream, ip: IpAddr) {
    let handshake = async {
        let stream = transport::accept(control.shared.security.tls.as_deref(), stream).await?;
        listen(&control, stream, ip).await
    };
    let met = match timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(met)) => met,
        Ok(Err(reason)) => {
            tracing::debug!(node = %control.shared.name, reason, "handshake with a peer failed");
            return;
        }
        Err(_) => return,
    };
    let (hello, is_control) = (met.hello.clone(), met.lane == Lane::Control);
    if let Registration::Registered(_) = register(&control, met)
        && is_control
    {
        control.step(Input::LinkUp { hello, dialed: None });
    }
}

/// Keeps one data link up as long as the control link that it belongs to.
async fn keep_lane(control: Rc<Control>, addr: String, parent: Arc<Link>, lane: Lane) {
    loop {
        let current = control.shared.peers.control(parent.node);
        if current.is_none_or(|link| link.id != parent.id) {
            return;
        }
        if let Ok((met, _)) = connect_and_handshake(&control, &addr, lane).await
            && met.hello.node == parent.node
            && let Registration::Registered(link) = register(&control, met)
        {
            control.until_closed(&link).await;
        }
        control.pause_briefly().await;
    }
}

/// Connects and runs the handshake, with each secret in turn until the peer accepts one. Also
/// returns whether the connection is a spare, which only that of a control link can be.
async fn connect_and_handshake(
    control: &Rc<Control>,
    addr: &str,
    lane: Lane,
) -> Result<(PeerConnection, bool), String> {
    if !control.shared.security.exposure.admits_peers() {
        return Err(auth::no_peers().to_string());
    }
    let timed_out = |_elapsed| String::from("handshake timed out");
    let mut secrets = control.shared.security.secrets().into_iter();
    loop {
        let mut stream = transport::dial(control.shared.security.tls.as_deref(), addr).await?;
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        let (mut received, mut proven) = (BytesMut::new(), None);
        if let Some(secret) = secrets.next() {
            let mut door = AuthStream { control, stream: stream.io(), received: &mut received };
            let proving = timeout_at(deadline, auth::prove_dialled(&mut door, secret));
            match proving.await.map_err(timed_out)? {
                Ok(peer) => proven = Some(peer),
                Err(closed) if closed.is_wrong_secret() && !secrets.as_slice().is_empty() => {
                    continue;
                }
                Err(closed) => {
                    if let (Some(refusal), Lane::Control) = (closed.refusal.clone(), lane) {
                        control.step(Input::Refused { dialed: Some(addr.to_owned()), refusal });
                    }
                    return Err(closed.to_string());
                }
            }
        }
        let (claim, secret) = proven.map(|it| (it.claim, it.secret)).unzip();
        let greeting = handshake_as_dialer(control, &mut stream, received, claim, addr, lane);
        let Greeted { hello, received, is_spare } =
            timeout_at(deadline, greeting).await.map_err(timed_out)??;
        let dialer = control.shared.identity.node;
        let met = PeerConnection { stream, received, hello, lane, dialer, secret };
        return Ok((met, is_spare));
    }
}

/// The dialler's half of the handshake, after the authentication.
async fn handshake_as_dialer(
    control: &Rc<Control>,
    stream: &mut Stream,
    mut received: BytesMut,
    claim: Option<Claim>,
    addr: &str,
    lane: Lane,
) -> Result<Greeted, String> {
    let dialed = (lane == Lane::Control).then(|| addr.to_owned());
    if !control.may_send_hello() {
        return Err(String::from("this node is still starting"));
    }
    say(stream, Frame::Hello(Greeting::new(lane, control.hello()))).await?;
    let hello = match receive(stream, &mut received).await? {
        Frame::HelloAck(greeting) => greeting.hello,
        Frame::Refusal(refusal) => {
            let reason = refusal.to_string();
            if let Some(protocol) = peer::protocol_of_refusal(&refusal) {
                let (addr, at) = (addr.to_owned(), control.shared.clock.mono());
                report(control, ProtocolMismatch { addr, node: None, protocol, at });
            } else if dialed.is_some() {
                control.step(Input::Refused { dialed, refusal });
            }
            return Err(reason);
        }
        Frame::Hello(_) | Frame::Cluster(_) | Frame::Shard(_) => return Err(out_of_order()),
    };
    if claim.is_some_and(|claim| !claim.matches(&hello)) {
        return Err(identity_mismatch(&hello));
    }
    check_certificate(control, stream, &hello)?;
    if let Err(refusal) = control.admit(&hello) {
        // Best effort: the peer may be gone, and this side closes either way.
        let _ = say(stream, Frame::Refusal(refusal.clone())).await;
        if dialed.is_some() {
            control.step(Input::NotAdmitted { hello, dialed });
        }
        return Err(refusal.to_string());
    }
    if !control.shared.connects(&hello.name) {
        return Err(format!("the link to {} is cut", hello.name));
    }
    let current = control.shared.peers.control(hello.node);
    let is_spare = lane == Lane::Control
        && current.is_some_and(|link| link.generation == hello.generation && !link.is_closed());
    if !is_spare {
        say(stream, Frame::HelloAck(Greeting::new(lane, control.hello()))).await?;
    }
    Ok(Greeted { hello, received, is_spare })
}

/// The answerer's half of the handshake.
async fn listen(
    control: &Rc<Control>,
    mut socket: Stream,
    ip: IpAddr,
) -> Result<PeerConnection, String> {
    let (stream, mut received) = (&mut socket, BytesMut::new());
    let mut door = AuthStream { control, stream: stream.io(), received: &mut received };
    let proven = auth::prove_answering(&mut door).await.map_err(|closed| closed.to_string())?;
    let (claim, secret) = proven.map(|it| (it.claim, it.secret)).unzip();
    let first = read_frame(stream, &mut received).await?;
    let is_hello = matches!(first, Ok(Frame::Hello(_)) | Err(FrameError::OtherProtocol { .. }));
    if is_hello && !control.shared.security.exposure.admits_peers() {
        control.shared.stats.metrics.strangers.increment();
        let _ = say(stream, Frame::Refusal(auth::no_peers())).await;
        return Err(auth::no_peers().to_string());
    }
    let (lane, hello) = match first {
        Ok(Frame::Hello(Greeting { link, hello, .. })) => (link, hello),
        Ok(_) => return Err(out_of_order()),
        Err(FrameError::OtherProtocol { protocol, hello }) => {
            // Only a proven identity may put a member into the status.
            let hello = hello.filter(|hello| {
                claim.is_none_or(|claim| claim.matches(hello))
                    && check_certificate(control, stream, hello).is_ok()
            });
            let node = hello.as_ref().map(|hello| hello.node);
            let addr = hello.map_or_else(|| ip.to_string(), |hello| hello.cluster_addr);
            let at = control.shared.clock.mono();
            let mismatch = ProtocolMismatch { addr, node, protocol, at };
            let refusal = mismatch.refusal(&control.hello().cluster_addr);
            report(control, mismatch);
            let _ = say(stream, Frame::Refusal(refusal.clone())).await;
            return Err(refusal.to_string());
        }
        Err(error) => return Err(reject(stream, &error).await),
    };
    if claim.is_some_and(|claim| !claim.matches(&hello)) {
        return Err(identity_mismatch(&hello));
    }
    check_certificate(control, stream, &hello)?;
    if let Err(refusal) = control.admit(&hello) {
        let _ = say(stream, Frame::Refusal(refusal.clone())).await;
        if lane == Lane::Control {
            control.step(Input::NotAdmitted { hello, dialed: None });
        }
        return Err(refusal.to_string());
    }
    if !control.shared.connects(&hello.name) {
        return Err(format!("the link to {} is cut", hello.name));
    }
    say(stream, Frame::HelloAck(Greeting::new(lane, control.hello()))).await?;
    let (confirmation, dialer) = (receive(stream, &mut received).await?, hello.node);
    match confirmation {
        Frame::HelloAck(_) => {
            Ok(PeerConnection { stream: socket, received, hello, lane, dialer, secret })
        }
        Frame::Refusal(refusal) => {
            let reason = refusal.to_string();
            if lane == Lane::Control {
                control.step(Input::Refused { dialed: None, refusal });
            }
            Err(reason)
        }
        Frame::Hello(_) | Frame::Cluster(_) | Frame::Shard(_) => Err(out_of_order()),
    }
}

/// Refuses a peer whose certificate is not valid for the address that it advertises.
fn check_certificate(control: &Control, stream: &Stream, hello: &Hello) -> Result<(), String> {
    let Some(tls) = &control.shared.security.tls else { return Ok(()) };
    stream.is_of(&hello.cluster_addr).inspect_err(|reason| tls.log_failure(&hello.name, reason))
}

/// Shows a mismatch in the status. The control plane logs it once, and holds back a bootstrap.
fn report(control: &Rc<Control>, mismatch: ProtocolMismatch) {
    let input = Input::Refused { dialed: Some(mismatch.addr.clone()), refusal: mismatch.warning() };
    control.shared.stats.gauges.add_protocol_mismatch(mismatch);
    control.step(input);
}

fn out_of_order() -> String {
    String::from("the peer did not send a valid handshake")
}

fn identity_mismatch(hello: &Hello) -> String {
    format!("{} is not the node that authenticated", hello.name)
}

async fn say(stream: &mut Stream, frame: Frame) -> Result<(), String> {
    let mut out = BytesMut::new();
    peer::encode(&frame, &mut out).map_err(|error| error.to_string())?;
    stream.io().write_all(&out).await.map_err(|error| error.to_string())?;
    stream.io().flush().await.map_err(|error| error.to_string())
}

async fn receive(stream: &mut Stream, received: &mut BytesMut) -> Result<Frame, String> {
    match read_frame(stream, received).await? {
        Ok(frame) => Ok(frame),
        Err(error) => Err(reject(stream, &error).await),
    }
}

/// The next frame, or why it cannot be decoded. The outer error is that of the connection.
async fn read_frame(
    stream: &mut Stream,
    received: &mut BytesMut,
) -> Result<Result<Frame, FrameError>, String> {
    loop {
        if let Some(decoded) = peer::decode_greeting(received).transpose() {
            return Ok(decoded);
        }
        let count = stream.io().read_buf(received).await.map_err(|error| error.to_string())?;
        if count == 0 {
            return Err(String::from("connection closed during the handshake"));
        }
    }
}

/// Answers a frame that cannot be decoded, if it has an answer, and returns the reason to close.
async fn reject(stream: &mut Stream, error: &FrameError) -> String {
    if *error == FrameError::SecretAsked {
        // Best effort: this side closes either way.
        let _ = say(stream, Frame::Refusal(auth::no_secret())).await;
    }
    error.to_string()
}

/// Registers a connection as a link, unless a preferred one exists.
fn register(control: &Rc<Control>, met: PeerConnection) -> Registration {
    let PeerConnection { stream, received, hello, lane, dialer, secret } = met;
    let own_location = locations::own(control, &stream);
    let Ok(stream) = stream.detach() else { return Registration::Stale };
    let mut link = Link::new(control.next_link(), &hello, lane, dialer);
    (link.own_location, link.secret) = (own_location, secret);
    let (site, _) = split_zone(&hello.zone);
    if site != split_zone(&control.hello().zone).0 {
        link.other_site = Some(control.shared.stats.gauges.site_traffic(site));
    }
    let link = Arc::new(link);
    let me = control.shared.identity.node;
    let registration = control
        .shared
        .peers
        .change(|peers| peers.entry(hello.node).or_default().add_link(&link, me.min(hello.node)));
    let restarted = match registration {
        AddOutcome::Yes { restarted } => restarted,
        AddOutcome::Spare => return Registration::Spare,
        AddOutcome::Stale => return Registration::Stale,
    };
    if restarted {
        control.step(Input::LinkDown { node: hello.node });
    }
    control.links_changed.notify_waiters();
    control.shared.stats.metrics.links.increment();
    let seat = LinkSocket { link: Arc::clone(&link), stream, received };
    match lane {
        Lane::Control => {
            tracing::info!(node = %control.shared.name, peer = %hello.name, "peer link is up");
            let task = links::serve(Arc::clone(&control.shared), seat);
            panic::spawn(&control.shared, "a control link", task);
        }
        Lane::Data(number) => {
            let shards = &control.shared.shards;
            shards[usize::from(number) % shards.len()].post(Mail::Link(seat), 0);
        }
    }
    Registration::Registered(link)
}

/// The result of adding a link to a peer's links.
enum AddOutcome {
    /// The link was added; `restarted` = the previous links were from an older generation.
    Yes {
        restarted: bool,
    },
    Spare,
    Stale,
}

impl PeerLinks {
    /// Adds a link and closes those it replaces. Connections dialled by `preferred` win ties.
    fn add_link(&mut self, link: &Arc<Link>, preferred: NodeId) -> AddOutcome {
        let generation = self.control.as_ref().map(|control| control.generation);
        let restarted = generation.is_some_and(|old| old < link.generation);
        if generation.is_some_and(|old| old > link.generation) {
            return AddOutcome::Stale;
        }
        let permit = match link.lane {
            Lane::Control => {
                if restarted {
                    self.all().for_each(|old| old.close());
                    *self = Self::default();
                }
                &mut self.control
            }
            Lane::Data(_) if generation != Some(link.generation) => return AddOutcome::Stale,
            Lane::Data(number) => self.data.entry(number).or_default(),
        };
        if let Some(old) = permit {
            if old.dialer == preferred && link.dialer != preferred {
                return AddOutcome::Spare;
            }
            old.close();
        }
        *permit = Some(Arc::clone(link));
        AddOutcome::Yes { restarted }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId([1; 16]);
    const PEER: NodeId = NodeId([2; 16]);

    fn link(generation: u32, lane: Lane, dialer: NodeId) -> Arc<Link> {
        let hello = Hello {
            node: PEER,
            public_key: [0; 32],
            name: String::from("peer"),
            zone: String::new(),
            generation,
            cluster_addr: String::new(),
            client_addr: String::new(),
            cluster: None,
            layout_epoch: 0,
            layout_hash: peerage_core::cluster::LayoutHash::default(),
            partitions: 16,
            replicas: 3,
        };
        Arc::new(Link::new(0, &hello, lane, dialer))
    }

    #[test]
    fn both_sides_keep_the_link_that_the_smaller_node_dialled() {
        for [first, second] in [[ME, PEER], [PEER, ME]] {
            let mut links = PeerLinks::default();
            let (old, new) = (link(1, Lane::Control, first), link(1, Lane::Control, second));
            assert!(matches!(links.add_link(&old, ME), AddOutcome::Yes { restarted: false }));
            match links.add_link(&new, ME) {
                AddOutcome::Yes { restarted } => {
                    assert!(!restarted);
                    assert_eq!(second, ME);
                }
                AddOutcome::Spare => assert_eq!(first, ME),
                AddOutcome::Stale => panic!("neither is from an earlier process"),
            }
            let kept = links.control.unwrap();
            assert_eq!(kept.dialer, ME);
            assert!(!kept.is_closed());
            assert_eq!(old.is_closed(), first == PEER);
        }
    }

    #[test]
    fn a_restart_of_a_node_replaces_all_its_links() {
        let mut links = PeerLinks::default();
        let old = [link(1, Lane::Control, ME), link(1, Lane::Data(0), ME)];
        for link in &old {
            assert!(matches!(links.add_link(link, ME), AddOutcome::Yes { restarted: false }));
        }
        let new = link(2, Lane::Control, PEER);
        assert!(matches!(links.add_link(&new, ME), AddOutcome::Yes { restarted: true }));
        assert!(old.iter().all(|link| link.is_closed()));
        assert_eq!(links.all().count(), 1);
        for stale in [link(1, Lane::Control, ME), link(1, Lane::Data(1), ME)] {
            assert!(matches!(links.add_link(&stale, ME), AddOutcome::Stale));
        }
        assert!(!new.is_closed());
    }

    #[test]
    fn a_data_link_needs_its_control_link() {
        let mut links = PeerLinks::default();
        let data = link(1, Lane::Data(0), ME);
        assert!(matches!(links.add_link(&data, ME), AddOutcome::Stale));
    }
}
