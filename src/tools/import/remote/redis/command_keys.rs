//! Tells what a replicated command changes. The server itself says which arguments are keys.

use std::collections::BTreeMap;
use std::io;

use super::changes::Change;
use super::server::{Reply, Server, not_redis, parse};
use crate::tools::import::databases::Key;
use crate::tools::text::printable_cut;

/// Most commands whose places are remembered.
const COMMANDS_MAX: usize = 4_096;

/// Interprets the commands of one primary, in their order.
pub(super) struct CommandKeys {
    server: Server,
    /// For each known command, the places of its keys.
    places: BTreeMap<Vec<u8>, Places>,
    database: u64,
}

#[derive(Clone, Copy)]
enum Places {
    /// Indices of arguments. A negative `last` counts from the end.
    Fixed {
        first: usize,
        last: isize,
        step: usize,
    },
    BySubcommand,
    /// The server must be asked each time.
    Varying,
}

impl CommandKeys {
    pub(super) fn new(mut server: Server) -> io::Result<Self> {
        // Fails early if the user lacks the permission.
        server.retrying(|it| places(it, b"set"))?;
        Ok(Self { server, places: BTreeMap::new(), database: 0 })
    }

    pub(super) fn changes(&mut self, words: &[Vec<u8>]) -> io::Result<Vec<Change>> {
        let name = words.first().ok_or_else(not_redis)?.to_ascii_lowercase();
        let number =
            |at: usize| words.get(at).and_then(|it| parse::<u64>(it)).ok_or_else(not_redis);
        let key = |database, name: &Vec<u8>| Change::Key(Key { database, name: name.clone() });
        Ok(match (&name[..], words) {
            (
                b"ping" | b"replconf" | b"multi" | b"exec" | b"publish" | b"spublish" | b"script"
                | b"function",
                _,
            ) => Vec::new(),
            (b"select", _) => {
                self.database = number(1)?;
                Vec::new()
            }
            // An atomic migration of slots sends these besides the writes of their keys.
            (b"cluster", [_, action, ..]) if action.eq_ignore_ascii_case(b"syncslots") => {
                Vec::new()
            }
            // The last three empty slots, which may or may not have moved to another primary.
            (b"flushall" | b"trimslots" | b"sflush" | b"cluster", _) => vec![Change::Everything],
            // The keys of these vary, and asking the server would take a round trip for each.
            (b"zunionstore" | b"zinterstore" | b"zdiffstore", [_, name, ..]) => {
                vec![key(self.database, name)]
            }
            (b"msetex", [_, _, pairs @ ..]) => {
                let names = (0..number(1)?).zip(pairs.iter().step_by(2));
                names.map(|(_, name)| key(self.database, name)).collect()
            }
            (b"flushdb", _) => vec![Change::Database(self.database)],
            (b"swapdb", _) => vec![Change::Database(number(1)?), Change::Database(number(2)?)],
            (b"move", [_, name, ..]) => vec![key(self.database, name), key(number(2)?, name)],
            (b"copy", [_, _, name, options @ ..]) => {
                let option = options.iter().rposition(|it| it.eq_ignore_ascii_case(b"db"));
                vec![key(option.map_or(Ok(self.database), |at| number(at + 4))?, name)]
            }
            _ => match self.keys(&name, words)? {
                keys if keys.is_empty() => {
                    let name = printable_cut(&name.to_ascii_uppercase(), 60);
                    vec![Change::LeftOut(format!("the effect of the command {name}"))]
                }
                keys => keys.iter().map(|name| key(self.database, name)).collect(),
            },
        })
    }

    fn places(&mut self, name: &[u8]) -> io::Result<Places> {
        if let Some(&known) = self.places.get(name) {
            return Ok(known);
        }
        let found = self.server.retrying(|it| places(it, name))?;
        if self.places.len() < COMMANDS_MAX {
            self.places.insert(name.to_vec(), found);
        }
        Ok(found)
    }

    fn keys(&mut self, name: &[u8], words: &[Vec<u8>]) -> io::Result<Vec<Vec<u8>>> {
        let mut places = self.places(name)?;
        if let (Places::BySubcommand, Some(action)) = (places, words.get(1)) {
            places = self.places(&[name, b"|", &action.to_ascii_lowercase()].concat())?;
        }
        if let Places::Fixed { first, last, step } = places {
            let last = usize::try_from(last).unwrap_or(words.len().saturating_add_signed(last));
            return Ok(words.iter().take(last + 1).skip(first).step_by(step).cloned().collect());
        }
        let mut command = vec![&b"COMMAND"[..], b"GETKEYS"];
        command.extend(words.iter().map(Vec::as_slice));
        let reply = self.server.retrying(|server| server.call(&command))?;
        if matches!(&reply, Reply::Error(error) if error.starts_with(b"ERR")) {
            return Ok(Vec::new());
        }
        reply.array()?.into_iter().map(Reply::text).collect()
    }
}

fn places(server: &mut Server, name: &[u8]) -> io::Result<Places> {
    use Reply::{Array, Integer};
    let Some(Array(about)) = server.call(&[b"COMMAND", b"INFO", name])?.array()?.pop() else {
        return Ok(Places::Varying);
    };
    let [_, _, Array(flags), Integer(first), Integer(last), Integer(step), ..] = &about[..] else {
        return Err(not_redis());
    };
    if matches!(about.get(9), Some(Array(subcommands)) if !subcommands.is_empty()) {
        return Ok(Places::BySubcommand);
    }
    let positive = |number: i64| usize::try_from(number).ok().filter(|&number| number > 0);
    let places = || {
        let last = isize::try_from(*last).ok()?;
        Some(Places::Fixed { first: positive(*first)?, last, step: positive(*step)? })
    };
    Ok(places()
        .filter(|_| !flags.contains(&Reply::Text(b"movablekeys".to_vec())))
        .unwrap_or(Places::Varying))
}
