//! Peer authentication: only holders of the secret are admitted, whatever others have overheard.

use super::*;

const MARY: Claim = Claim { node: NodeId([1; 16]), cluster: Some(ClusterId([9; 16])) };
const JOHN: Claim = Claim { node: NodeId([2; 16]), cluster: None };

fn secret(byte: u8) -> Secret {
    Secret::new([byte; SECRET_BYTES])
}

fn nonce(byte: u8) -> Nonce {
    Nonce([byte; SECRET_BYTES])
}

fn dial(byte: u8, me: Claim, number: u8) -> (Exchange, AuthMessage) {
    Exchange::dial(secret(byte), me, nonce(number))
}

fn answer(byte: u8, me: Claim, number: u8) -> Exchange {
    Exchange::answer(secret(byte), me, nonce(number))
}

/// The peer's next message, asserting that it authenticates no one yet.
fn say(exchange: &mut Exchange, message: AuthMessage) -> AuthMessage {
    let next = exchange.receive(message).unwrap();
    assert_eq!(next.proven, None);
    next.say.unwrap()
}

/// The transcript of a complete exchange.
fn overheard(number: u8) -> [AuthMessage; 5] {
    let (mut mary, first) = dial(7, MARY, number);
    let mut john = answer(7, JOHN, number + 1);
    let second = say(&mut john, first);
    let opening = say(&mut mary, second);
    let answered = say(&mut john, opening);
    let last = mary.receive(answered).unwrap();
    assert_eq!(last.proven, Some(JOHN));
    let confirmation = last.say.unwrap();
    let end = john.receive(confirmation).unwrap();
    assert_eq!(end, Next { say: None, proven: Some(MARY) });
    [first, second, opening, answered, confirmation]
}

fn with(message: AuthMessage, change: impl FnOnce(&mut Proof)) -> AuthMessage {
    let AuthMessage::Proof(mut proof) = message else { panic!("{message:?} is no proof") };
    change(&mut proof);
    AuthMessage::Proof(proof)
}

#[test]
fn two_nodes_with_one_secret_prove_it_to_each_other() {
    let message = overheard(1);
    let tags: Vec<_> = message[2..]
        .iter()
        .map(|message| match message {
            AuthMessage::Proof(proof) => proof.tag,
            AuthMessage::Challenge(_) => panic!("these are proofs"),
        })
        .collect();
    assert!(tags[0] != tags[1] && tags[1] != tags[2] && tags[0] != tags[2]);
}

#[test]
fn a_proof_under_another_secret_is_refused() {
    let (mut stranger, first) = dial(8, MARY, 1);
    let mut john = answer(7, JOHN, 2);
    let opening = {
        let challenge = say(&mut john, first);
        say(&mut stranger, challenge)
    };
    // The dialler has seen only a nonce from this node.
    assert_eq!(john.receive(opening), Err(AuthError::WrongProof));
    let (mut mary, first) = dial(7, MARY, 1);
    let challenge = say(&mut answer(8, JOHN, 2), first);
    let opening = say(&mut mary, challenge);
    let claim = with(opening, |proof| proof.claim = JOHN);
    assert_eq!(mary.receive(claim), Err(AuthError::WrongProof));
}

#[test]
fn reflected_messages_are_refused() {
    let (mut mary, first) = dial(7, MARY, 1);
    assert_eq!(mary.receive(first), Err(AuthError::Reflected));
    let (mut mary, _) = dial(7, MARY, 1);
    let opening = say(&mut mary, AuthMessage::Challenge(nonce(2)));
    assert_eq!(mary.receive(opening), Err(AuthError::WrongProof));
    // An answer cannot be replayed as a confirmation either.
    let (mut mary, first) = dial(7, MARY, 1);
    let mut john = answer(7, JOHN, 2);
    let challenge = say(&mut john, first);
    let opening = say(&mut mary, challenge);
    let answered = say(&mut john, opening);
    let reflected = with(answered, |proof| proof.claim = MARY);
    assert_eq!(john.receive(reflected), Err(AuthError::WrongProof));
}

#[test]
fn a_proof_from_a_parallel_connection_is_refused() {
    // Mary dials an impostor without the secret, who relays the exchange to John.
    let (mut mary, first) = dial(7, MARY, 1);
    let mut john = answer(7, JOHN, 2);
    let challenge = say(&mut john, first);
    let opening = say(&mut mary, challenge);
    let answered = say(&mut john, opening);
    let claimed = Claim { node: NodeId([3; 16]), cluster: None };
    let posing = with(answered, |proof| proof.claim = claimed);
    assert_eq!(mary.receive(posing), Err(AuthError::WrongProof));
}

#[test]
fn a_replayed_exchange_is_refused() {
    let old = overheard(1);
    let mut john = answer(7, JOHN, 9);
    say(&mut john, old[0]);
    assert_eq!(john.receive(old[2]), Err(AuthError::WrongProof));
    let (mut mary, _) = dial(7, MARY, 8);
    say(&mut mary, old[1]);
    assert_eq!(mary.receive(old[3]), Err(AuthError::WrongProof));
    // The same nonces give the same proofs, so replay protection relies entirely on fresh nonces.
    assert_eq!(overheard(1), old);
}

#[test]
fn a_proof_is_bound_to_one_node_and_one_cluster() {
    let changes: [fn(&mut Proof); 4] = [
        |proof| proof.claim.node = NodeId([4; 16]),
        |proof| proof.claim.cluster = Some(ClusterId([4; 16])),
        |proof| proof.claim.cluster = None,
        |proof| proof.tag[31] ^= 1,
    ];
    for change in changes {
        let (mut mary, first) = dial(7, MARY, 1);
        let mut john = answer(7, JOHN, 2);
        let challenge = say(&mut john, first);
        let opening = say(&mut mary, challenge);
        assert_eq!(john.receive(with(opening, change)), Err(AuthError::WrongProof));
        let mut john = answer(7, JOHN, 2);
        say(&mut john, first);
        let answered = say(&mut john, opening);
        let confirmation = mary.receive(answered).unwrap().say.unwrap();
        assert!(john.receive(with(confirmation, change)).is_err());
    }
    // An all-zero cluster id is distinct from no cluster.
    let zeros = Claim { node: NodeId([0; 16]), cluster: Some(ClusterId([0; 16])) };
    let (_, first) = dial(7, zeros, 1);
    let (mut same, _) = dial(7, Claim { cluster: None, ..zeros }, 1);
    let mut john = answer(7, JOHN, 2);
    let challenge = say(&mut john, first);
    let opening = with(say(&mut same, challenge), |proof| proof.claim = zeros);
    assert_eq!(john.receive(opening), Err(AuthError::WrongProof));
}

#[test]
fn a_message_out_of_order_ends_the_exchange() {
    let [challenge, _, opening, ..] = overheard(1);
    let mut john = answer(7, JOHN, 2);
    assert_eq!(john.receive(opening), Err(AuthError::OutOfTurn));
    assert_eq!(john.receive(challenge), Err(AuthError::OutOfTurn));
    let mut john = answer(7, JOHN, 2);
    say(&mut john, challenge);
    assert_eq!(john.receive(challenge), Err(AuthError::OutOfTurn));
    assert_eq!(john.receive(opening), Err(AuthError::OutOfTurn));
}

#[test]
fn a_secret_is_64_hexadecimal_digits_and_is_never_printed() {
    let text = "00ff".repeat(16);
    let secret = Secret::parse(&format!(" {}\n", text.to_uppercase())).unwrap();
    assert_eq!(secret.to_hex(), text);
    assert_eq!(format!("{secret:?}"), "Secret(..)");
    for wrong in
        ["", "00ff", &"0".repeat(63), &"0".repeat(65), &"g".repeat(64), &"\u{e9}".repeat(32)]
    {
        assert_eq!(Secret::parse(wrong), None, "{wrong}");
    }
}
