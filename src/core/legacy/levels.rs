//! The first release that can decode a message between shards, for the simulator's checks.
//!
//! The enums of the peer protocol only grow at their ends, so the number of variants in each
//! release tells when a variant came.

use serde::Serialize;

use super::{Message, RingMessage};
use crate::api::{Capability, Command, Op};
use crate::shard::{Body, Task};

/// The variants of an enum at each released feature level, from 1 on. Frozen.
type Variants = [u8; 5];

const MESSAGES: Variants = [25, 28, 28, 28, 28];
const RING_MESSAGES: Variants = [0, 5, 9, 12, 16];
const BODIES: Variants = [0, 10, 14, 20, 25];
const TASKS: Variants = [0, 3, 5, 6, 7];
const RESULTS: Variants = [0, 4, 4, 5, 6];
const COMMANDS: Variants = [0, 13, 19, 21, 21];
const EDITS: Variants = [0, 0, 5, 10, 10];

/// The lowest feature level that has this kind of message, and the kind of request in it.
pub fn level_of_message(message: &Message) -> u32 {
    let message = message.unfenced().1;
    if matches!(message, Message::Ring(RingMessage::Confirm(it)) if it.is_packed()) {
        Capability::PackedVersions.level()
    } else if let Message::Ring(message) = message {
        level_of_variant(message, RING_MESSAGES)
    } else if let Message::Consensus(envelope) = message {
        level_of_body(&envelope.body)
    } else if let Message::Forward { request, .. } = message
        && let Op::Conditional(command) = &request.op
    {
        level_of_command(command)
    } else {
        level_of_variant(message, MESSAGES)
    }
}

fn level_of_body(body: &Body) -> u32 {
    if let Body::Submit { job, .. } = body {
        if let Task::Run(command) = &job.task {
            return level_of_command(command);
        }
        level_of_variant(&job.task, TASKS)
    } else if let Body::Done { result, .. } = body {
        level_of_variant(result, RESULTS)
    } else {
        level_of_variant(body, BODIES)
    }
}

fn level_of_command(command: &Command) -> u32 {
    if let Command::Convergent(write) = command {
        level_of_variant(&write.edit, EDITS)
    } else {
        level_of_variant(command, COMMANDS)
    }
}

fn level_of_variant(value: &impl Serialize, released: Variants) -> u32 {
    // In postcard, an enum begins with the index of its variant.
    let index = postcard::to_stdvec(value).expect("memory takes every message")[0];
    1 + released.into_iter().map(|count| u32::from(count <= index)).sum::<u32>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::PartitionId;
    use crate::legacy::RingMessage;

    #[test]
    fn a_message_has_the_level_that_added_it() {
        let partition = PartitionId(0);
        let messages = [
            Message::CompareKeys { partition },
            Message::Ring(RingMessage::AskClock { partition }),
            Message::Ring(RingMessage::Used { partition, tokens: Vec::new() }),
            Message::CompareKeys { partition }.settled_if(true).fenced(7),
        ];
        assert_eq!(messages.each_ref().map(level_of_message), [1, 2, 3, 4]);
        let bodies = [Body::Support, Body::RingEpoch(1), Body::Wake];
        assert_eq!(bodies.each_ref().map(level_of_body), [2, 3, 4]);
    }
}
