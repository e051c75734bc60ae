//! Turns one RESP command into a call, by the route in its row of the command table.

use bytes::Bytes;

use super::Version;
use super::admin::sentinel;
use super::answer::{Answer, Body};
use super::modes::Modes;
use super::pubsub::Subscriptions;
use super::redirect::{self, Redirects};
use super::transaction::Transactions;
use super::wait::Copies;
use crate::api::{Attempt, Fault, Op, Request, RequestId, Role, Session};
use crate::redis::commands::{self, Command, Control, Group, Route};
use crate::redis::{Arguments, Refusal, wrong_number};
use crate::time::Mono;
use crate::wire::allowance::Allowance;
use crate::wire::call::{self, Call};
use crate::wire::check;
use crate::wire::diagnostics::monitor::Monitored;
use crate::wire::diagnostics::{AuditEvent, Excerpt};
use crate::wire::stats::CommandId;

/// Longest part of an argument that an error quotes, in bytes.
pub(super) const SHOWN_BYTES_MAX: usize = 128;

/// Turns commands into calls, and holds the connection's client settings.
#[derive(Debug)]
pub(super) struct Planner {
    pub(super) value_bytes_max: usize,
    pub(super) allowance: Allowance,
    pub(super) client: Client,
    /// The last command looked up; a cache, since clients repeat commands and the table is long.
    last: Option<&'static Command>,
    /// The subcommand of `last`.
    pub(super) subcommand: Option<&'static str>,
    pub(super) copies: Copies,
    pub(super) transactions: Transactions,
    pub(super) subscriptions: Subscriptions,
    pub(super) redirects: Redirects,
    pub(super) modes: Option<Box<Modes>>,
    /// Whether the node has a monitor, and what that is to see of the last command.
    pub(super) is_monitored: bool,
    pub(super) monitored: Option<Box<Monitored>>,
}

/// The settings that a client chose for its connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    pub(super) version: Version,
    pub(super) name: Bytes,
    pub(super) library: Bytes,
    pub(super) library_version: Bytes,
    pub(super) database: usize,
    /// The request id for the next command, if it is a write.
    pub(super) next_id: Option<(RequestId, Attempt)>,
}

impl Planner {
    pub(super) fn new(value_bytes_max: usize) -> Self {
        let (transactions, subscriptions) = (Transactions::default(), Subscriptions::default());
        Self {
            value_bytes_max,
            allowance: Allowance::default(),
            client: Client::default(),
            last: None,
            subcommand: None,
            copies: Copies::default(),
            transactions,
            subscriptions,
            redirects: Redirects::default(),
            modes: None,
            is_monitored: false,
            monitored: None,
        }
    }

    pub(super) fn version(&self) -> Version {
        self.client.version
    }

    pub(super) fn refuse(&self, fault: Fault) -> Call {
        self.immediate(Body::Refusal(Box::new(fault)))
    }

    pub(super) fn plan(
        &mut self,
        arguments: Arguments<'_>,
        session: &mut Session,
        now: Mono,
    ) -> Call {
        let id = self.client.next_id.take();
        let mut planned = self.try_plan(arguments, session, (now, id));
        if let Ok(call) = &mut planned
            && let Err(fault) = call.confine(&session.access)
        {
            self.transactions.resume();
            planned = Err(fault.into());
        }
        if planned.is_err() {
            self.transactions.on_refusal();
        }
        let accepted = self.last.filter(|_| planned.is_ok());
        let mut call = match planned {
            Ok(mut call) => {
                if let Some((id, attempt)) = id {
                    call.name(id, attempt);
                }
                call.excerpt = Excerpt::of_resp(self.last, arguments, &call);
                call
            }
            Err(refusal) => match refusal.into_line() {
                Ok(line) => self.immediate(Body::Error(line)),
                Err(fault) => self.refuse(fault),
            },
        };
        call.command = CommandId::of_resp(self.last);
        if let Some(event) = AuditEvent::of_resp(self.last, arguments) {
            call.audit = Some(event);
        }
        call.consistency = (session.level, session.bucket);
        call.slot = redirect::first_slot(call.requests(), arguments.bucket);
        if self.is_monitored {
            self.note_for_monitors(accepted, arguments);
        }
        if self.modes.is_some() {
            self.note(&call, accepted.map(|command| (command, arguments)), session, now);
        }
        call
    }

    /// Queued commands are left to their EXEC, which is shown even if it is refused.
    #[cold]
    fn note_for_monitors(&mut self, accepted: Option<&Command>, arguments: Arguments<'_>) {
        if let Some(exec) = &mut self.monitored {
            exec.set_words(arguments);
        } else if let Some(command) = accepted.filter(|command| !self.transactions.queues(command))
        {
            self.monitored = Monitored::of(command, arguments).map(Box::new);
        }
    }

    fn try_plan(
        &mut self,
        arguments: Arguments<'_>,
        session: &mut Session,
        (now, id): (Mono, Option<(RequestId, Attempt)>),
    ) -> Result<Call, Refusal> {
        let found = self.find(arguments.at(0));
        self.subcommand = found.and_then(|it| Some(it.subcommand(arguments.at(1))?.name));
        if let Some(role) = found.map_or(Some(Role::Read), |command| command.role) {
            session.access.require(role).map_err(Fault::from)?;
        }
        let Some(command) = found else {
            let name = arguments.shown(0, SHOWN_BYTES_MAX);
            return Err(Refusal::Text(format!(
                "ERR unknown command '{name}': Peerage does not have it"
            )));
        };
        sentinel::on_command(command, &mut session.audience)?;
        if let Route::Refused(why) = command.route {
            let fault = not_supported(&command.name.to_ascii_uppercase(), why);
            if commands::is_unknown_to_redis(command) {
                let name = arguments.shown(0, SHOWN_BYTES_MAX);
                return Err(Refusal::Text(format!("ERR unknown command '{name}': {fault}")));
            }
            return Err(fault.into());
        }
        if let Some(witnessed) =
            session.witnessed.as_ref().filter(|_| command.group != Group::Connection)
        {
            check::in_bounds(witnessed)?;
        }
        if !command.takes(arguments.len()) {
            return Err(wrong_number(command.name));
        }
        if command.has_handler() && !command.subcommands.is_empty() {
            // Inside MULTI this discards the transaction, as in Redis.
            command.checked_subcommand(arguments)?;
        }
        if let Some(scope) = session.access.scope() {
            let checked = super::scope::check(command, arguments, scope, session.audience);
            checked.inspect_err(|_| self.transactions.on_forbidden(command))?;
        }
        if arguments.len() > self.allowance.keys_max() {
            let checked = self.allowance.check_keys(count_names(command, arguments));
            checked.inspect_err(|_| self.transactions.on_forbidden(command))?;
        }
        self.redirects.knows_slots |=
            command.is(Control::Cluster) || command.is(Control::NoRedirect);
        self.subscriptions.check(command, self.client.version)?;
        if self.transactions.queues(command) {
            self.transactions.queue(command, arguments)?;
            self.allowance.check_bytes(self.transactions.queued_bytes())?;
            return Ok(self.immediate(Body::Simple("QUEUED")));
        }
        match command.route {
            Route::Shortcut(shortcut) => self.shortcut(command, shortcut, arguments, session),
            Route::Control(Control::Multi) => Ok(self.multi(session, id)),
            Route::Control(control) => self.control(command, control, arguments, session, now),
            Route::Transaction | Route::Refused(_) => self.single(command, arguments, session),
        }
    }

    fn find(&mut self, name: &[u8]) -> Option<&'static Command> {
        let is_last = |last: &&Command| name.eq_ignore_ascii_case(last.name.as_bytes());
        self.last = self.last.filter(is_last).or_else(|| commands::find(name));
        self.last
    }

    pub(super) fn immediate(&self, body: Body) -> Call {
        Call::immediate(self.answer(body))
    }

    #[inline(always)]
    pub(super) fn one(&self, request: Request, body: Body) -> Call {
        Call::one(request, self.answer(body))
    }

    pub(super) fn answer(&self, body: Body) -> call::Answer {
        call::Answer::Resp(Answer { version: self.client.version, body })
    }
}

/// The number of keys, channels or patterns that a command names.
#[cold]
fn count_names(command: &Command, arguments: Arguments<'_>) -> usize {
    let names_only = [Control::Subscribe, Control::Unsubscribe, Control::Watch];
    if names_only.into_iter().any(|control| command.is(control)) {
        arguments.len() - 1
    } else {
        command.key_indexes(arguments).count()
    }
}

/// An argument as the id of a request.
pub(super) fn request_id(arguments: Arguments<'_>, index: usize) -> Result<RequestId, Refusal> {
    let text = std::str::from_utf8(arguments.at(index)).unwrap_or_default();
    RequestId::from_text(text).ok_or_else(|| {
        let text = "the request id must be 32 hexadecimal digits, not all zero".to_string();
        Refusal::Fault(Fault::BadRequest { text })
    })
}

#[inline(always)]
pub(super) fn request(op: Op, session: &Session) -> Request {
    let witnessed = session.part(op.key());
    // Modified in place, because a request is too large to copy at every step.
    let mut request = Request::new(op);
    request.session = witnessed;
    match session.level {
        Some(level) => request.set_consistency(level),
        None => request.by_policy = true,
    }
    request
}

/// Builds the request for a standard Redis command, whose reply has no context.
#[inline(always)]
pub(super) fn plain(op: Op, session: &Session) -> Request {
    let mut request = request(op, session);
    request.context = false;
    request
}

pub(super) fn not_supported(what: &str, instead: &str) -> Fault {
    Fault::NotSupported { what: what.to_string(), instead: instead.to_string() }
}
