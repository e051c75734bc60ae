//! Draws rounds and operations. Most commands of a round work on one type, so that few of them end
//! as `WRONGTYPE`.

use peerage_core::api::RequestId;
use peerage_core::redis::serial::{self, Grammar, KEYS, Row};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::operation::{Form, Home, Operation, Round};
use crate::clients::resp::{Words, words};
use crate::machines::Env;
use crate::machines::clock::UNIX_MS_START;

#[derive(Debug)]
pub(super) struct Workload {
    grammar: Grammar,
    rows: Vec<Row>,
    round: Round,
    topic: &'static str,
    /// The keys that the round still has to fill.
    unfilled: u64,
    pub(super) has_library: bool,
}

impl Workload {
    pub(super) fn new(random: Xoshiro256PlusPlus) -> Self {
        Self {
            grammar: Grammar::new(random, UNIX_MS_START),
            rows: serial::rows().collect(),
            round: Round::default(),
            topic: "",
            unfilled: 0,
            has_library: false,
        }
    }

    pub(super) fn random(&mut self) -> &mut Xoshiro256PlusPlus {
        &mut self.grammar.random
    }

    pub(super) fn begin_round(&mut self, env: &Env) {
        let (homes, number) = (Home::all(env), self.round.number + 1);
        let home = homes[self.random().random_range(0..=homes.len()) % homes.len()];
        self.round = Round { number, home, has_tag: self.random().random() };
        self.grammar.prefix = self.round.prefix();
        (self.topic, self.unfilled) = (self.row(None).topic, KEYS - 1);
    }

    pub(super) fn operation(&mut self, env: &Env) -> Operation {
        let (form, commands) = if self.unfilled > 0 || self.random().random_ratio(1, 10) {
            (Form::Multi, self.refill())
        } else {
            let form = self.form();
            let count = if form == Form::Direct { 1 } else { self.random().random_range(1..=4) };
            (form, (0..count).map(|_| self.command()).collect())
        };
        let mut operation = Operation { round: self.round, database: 0, form, commands, id: None };
        if may_be_retried(&operation, env) && self.random().random_ratio(1, 3) {
            let unix_ms = UNIX_MS_START + env.now_us / 1_000;
            operation.id = Some(RequestId::of_time(unix_ms, self.random().random::<u64>().into()));
        }
        operation
    }

    /// Gives a key the type of the round, and sometimes a TTL that later commands must keep.
    fn refill(&mut self) -> Vec<Words> {
        let number =
            if self.unfilled > 0 { self.unfilled } else { self.random().random_range(1..=KEYS) };
        self.unfilled = self.unfilled.saturating_sub(1);
        let key = self.round.key(number);
        let mut commands = vec![words(&format!("DEL {key}"))];
        commands.extend(self.grammar.fill(self.topic, number));
        if self.random().random_ratio(1, 3) {
            let mut expire = self.grammar.expand("PEXPIRE milliseconds");
            expire.insert(1, key);
            commands.push(expire);
        }
        commands
    }

    fn form(&mut self) -> Form {
        let declared = self.random().random_range(0..=KEYS);
        match self.random().random_range(0..32) {
            0 => Form::Discarded,
            1..3 => Form::Function { declared, loads: !self.has_library },
            choice @ 3..7 => Form::Script { declared, is_cached: choice == 3 },
            7..13 => Form::Multi,
            _ => Form::Direct,
        }
    }

    fn command(&mut self) -> Words {
        let topic = match self.random().random_range(0..16) {
            0 => return self.grammar.expand("SET key value [PX milliseconds]"),
            1 => None,
            2..5 => Some("generic"),
            _ => Some(self.topic),
        };
        let row = self.row(topic);
        self.grammar.command(&row)
    }

    fn row(&mut self, topic: Option<&str>) -> Row {
        let fits = |row: &&Row| topic.is_none_or(|topic| row.topic == topic);
        let rows: Vec<&Row> = self.rows.iter().filter(fits).collect();
        *rows[self.grammar.random.random_range(0..rows.len())]
    }
}

/// Whether the log keeps the result of an operation under a request id. A conversion drops the ids,
/// and a script that declares no key takes none.
fn may_be_retried(operation: &Operation, env: &Env) -> bool {
    let takes_id = match operation.form {
        Form::Direct => !operation.is_plain() && operation.parts().is_none(),
        Form::Multi => true,
        Form::Discarded => false,
        Form::Script { declared, .. } | Form::Function { declared, .. } => declared > 0,
    };
    let is_converted = operation.round.home == Home::Mixed && env.options.converters > 0;
    takes_id && !is_converted && !operation.is_read()
}
