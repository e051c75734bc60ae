//! Ids of writes: `--request-id`, and those that commands make.

use clap::Args;

use crate::api::RequestId;
use crate::cli::failure::Failure;
use crate::client::{Call, new_request_id};

/// The id of a write.
#[derive(Args, Debug)]
pub(crate) struct IdFlag {
    /// Id of the write: the same at every try of it; each write has one of its own unless it is
    /// given
    #[arg(long, value_name = "ID", value_parser = parse)]
    request_id: Option<RequestId>,
}

/// An id as it is written.
pub(in crate::cli) fn parse(text: &str) -> Result<RequestId, String> {
    RequestId::from_text(text)
        .ok_or_else(|| String::from("an id is 32 hexadecimal digits, not all zero, or a UUID"))
}

impl IdFlag {
    /// The id that was given, or a new one.
    pub(crate) fn id(&self) -> Result<RequestId, Failure> {
        let id = self.request_id.map_or_else(new_request_id, Ok);
        id.map_err(|error| Failure::Failed(error.to_string()))
    }

    /// A write under that id; a new one has had no try before.
    pub(crate) fn apply(&self, call: Call) -> Result<Call, Failure> {
        let call = call.request_id(self.id()?);
        Ok(if self.request_id.is_none() { call.first_try() } else { call })
    }
}
