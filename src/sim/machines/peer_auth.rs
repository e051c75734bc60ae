//! Peer authentication in the simulator. Before a handshake is processed, both ends prove the
//! cluster secret to each other, using the production protocol and codec.
//!
//! The whole exchange is instantaneous. A connection that breaks during it is equivalent to one
//! that was never made, which the network has already decided.

use bytes::BytesMut;
use peerage_core::cluster::{AuthMessage, Claim, Exchange, Hello, Next, Nonce, Secret};
use peerage_core::wire::peer::{self, Entry};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

/// Runs mutual authentication between the dialler and the answerer.
///
/// # Panics
///
/// When nodes of one cluster reject or misidentify each other.
pub(crate) fn pass(
    secret: &Secret,
    dialler: &Hello,
    answerer: &Hello,
    chance: &mut Xoshiro256PlusPlus,
) {
    let [dialler, answerer] = [dialler, answerer].map(claim);
    let mut nonce = || Nonce(chance.random());
    let (mut dialling, first) = Exchange::dial(secret.clone(), dialler, nonce());
    let mut answering = Exchange::answer(secret.clone(), answerer, nonce());
    let [mut met, mut meets] = [None, None];
    let mut said = Some(first);
    while let Some(question) = said {
        let reply = hear(&mut answering, question);
        met = met.or(reply.proven);
        said = reply.say.and_then(|reply| {
            let next = hear(&mut dialling, reply);
            meets = meets.or(next.proven);
            next.say
        });
    }
    assert_eq!(met, Some(dialler), "the answerer knows who dialled");
    assert_eq!(meets, Some(answerer), "the dialler knows who answered");
}

fn claim(hello: &Hello) -> Claim {
    Claim { node: hello.node, cluster: hello.cluster }
}

/// Passes a message to one end through the production codec.
fn hear(exchange: &mut Exchange, said: AuthMessage) -> Next {
    let mut bytes = BytesMut::new();
    peer::encode_entry(&said, &mut bytes);
    let Ok(Some(Entry::Said(heard))) = peer::decode_entry(&mut bytes) else {
        panic!("{said:?} does not survive its codec");
    };
    exchange.receive(heard).expect("both ends hold the secret")
}
