//! CONFIG, and the settings that it changes for the whole cluster, through the layout.

use super::node::fixed_at_startup;
use super::{describe, slow_log};
use crate::api::redis_settings::RedisSettings;
use crate::api::search::{Definition, Search};
use crate::api::{Fault, Op, Request, Role, Session, is_bucket_name};
use crate::limits::CHANGE_TIMEOUT_MS;
use crate::redis::commands::Command;
use crate::redis::notifications::EventFlags;
use crate::redis::{Arguments, Refusal, error};
use crate::wire::Facts;
use crate::wire::call::Call;
use crate::wire::resp::answer::{Body, put_fault};
use crate::wire::resp::plan::{Planner, SHOWN_BYTES_MAX};
use crate::wire::resp::writer::Writer;

pub(super) const KEYSPACE_EVENTS: &str = "notify-keyspace-events";
pub(super) const SENTINEL_NAME: &str = "sentinel-name";

impl Planner {
    pub(in crate::wire::resp) fn config(
        &mut self,
        command: &'static Command,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        if command.subcommand(arguments.at(1)).is_none() {
            let name = arguments.shown(1, SHOWN_BYTES_MAX).to_ascii_uppercase();
            return Err(fixed_at_startup(&format!("CONFIG {name}")));
        }
        let body = match describe::subcommand(command, arguments)? {
            "help" => Body::Help(command),
            "set" if arguments.len() == 4 && arguments.is(2, KEYSPACE_EVENTS) => {
                let flags = String::from_utf8_lossy(arguments.at(3)).parse();
                let flags: EventFlags = flags.map_err(|why: String| error(&why))?;
                let Err(denial) = session.access.require(Role::Admin) else {
                    let keyspace_events = Some(flags.to_string());
                    let change = RedisSettings { keyspace_events, ..RedisSettings::default() };
                    return Ok(self.configure(change, Body::KeyspaceEvents(flags, None)));
                };
                Body::KeyspaceEvents(flags, Some(Box::new(denial.into())))
            }
            "set" if arguments.len() == 4 && arguments.is(2, SENTINEL_NAME) => {
                session.access.require(Role::Admin).map_err(Fault::from)?;
                let name = arguments.shown(3, SHOWN_BYTES_MAX);
                if !is_bucket_name(&name) {
                    return Err(error(
                        "the name must be 1 to 64 letters, digits, dots, underscores and hyphens",
                    ));
                }
                let change =
                    RedisSettings { sentinel_name: Some(name), ..RedisSettings::default() };
                return Ok(self.configure(change, Body::Done));
            }
            "set" => slow_log::configure(&session.access, arguments)?,
            _ => {
                let patterns = arguments.keys_from(2)?.into_iter().map(|it| it.bytes);
                Body::Settings(patterns.collect(), arguments.bucket.id())
            }
        };
        Ok(self.immediate(body))
    }

    fn configure(&mut self, change: RedisSettings, body: Body) -> Call {
        let op = Op::Search(Box::new(Search::defining(Definition::of_redis(change))));
        self.transactions.pause_for(&body);
        self.one(Request { left_ms: CHANGE_TIMEOUT_MS, ..Request::new(op) }, body)
    }
}

pub(in crate::wire) fn keyspace_events(facts: &Facts<'_>) -> EventFlags {
    let of_cluster = facts
        .view
        .layout
        .as_ref()
        .and_then(|it| it.extension.redis.keyspace_events.as_ref()?.parse().ok());
    of_cluster.or(facts.gauges.keyspace_events.get().copied()).unwrap_or_default()
}

/// Answers a CONFIG SET that could change nothing. Asking for what is in effect still succeeds.
pub(in crate::wire::resp) fn put_unchanged(
    writer: &mut Writer<'_>,
    wanted: EventFlags,
    fault: &Fault,
    facts: &Facts<'_>,
) {
    if wanted == keyspace_events(facts) {
        writer.simple("OK");
    } else {
        put_fault(writer, fault);
    }
}
