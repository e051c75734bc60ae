//! Request ids (idempotency keys) of writes: given by `--request-id`, or generated.

use clap::Args;
use peerage_client::{Call, new_request_id};
use peerage_core::api::RequestId;

use crate::cli::failure::Failure;

/// The `--request-id` flag.
#[derive(Args, Debug)]
pub(crate) struct IdFlag {
    /// Request id (idempotency key); reuse it to retry a write. Generated if omitted
    #[arg(long, value_name = "ID", value_parser = parse)]
    request_id: Option<RequestId>,
}

/// Parses a request id.
pub(in crate::cli) fn parse(text: &str) -> Result<RequestId, String> {
    RequestId::from_text(text).ok_or_else(|| {
        String::from("a request id must be a UUID, or 32 hexadecimal digits that are not all zero")
    })
}

impl IdFlag {
    pub(crate) fn is_given(&self) -> bool {
        self.request_id.is_some()
    }

    /// The id that was given, or a new one.
    pub(crate) fn id(&self) -> Result<RequestId, Failure> {
        let id = self.request_id.map_or_else(new_request_id, Ok);
        id.map_err(|error| Failure::Failed(error.to_string()))
    }

    /// Attaches the id to a write. A generated id also marks the write as a first attempt.
    pub(crate) fn apply(&self, call: Call) -> Result<Call, Failure> {
        let call = call.request_id(self.id()?);
        Ok(if self.request_id.is_none() { call.first_try() } else { call })
    }
}
