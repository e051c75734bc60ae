//! Writes the audit trail to the server log, under the target `peerage_server::audit`.
//!
//! Whatever a client has chosen is a string field, which both log formats escape.

use peerage_core::wire::stats::Answered;
use peerage_core::wire::{AuditEvent, Facts};

#[cold]
pub(crate) fn write(events: &[AuditEvent], facts: &Facts<'_>) {
    for event in events {
        let (bucket, addr) = (event.bucket_name(facts), event.addr.map(|it| it.to_string()));
        tracing::info!(node = %facts.view.name,
            command = event.command.as_str(),
            bucket = bucket.as_deref(),
            user = event.user.as_deref(),
            client = event.client.as_deref(),
            addr = addr.as_deref(),
            protocol = event.protocol,
            outcome = event.outcome.map_or("started", Answered::name),
            keys = event.keys,
            error = event.error.as_deref(),
            "audit"
        );
    }
}
