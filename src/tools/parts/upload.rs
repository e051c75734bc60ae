//! Writes a large collection with `SET_PART`.

use std::collections::{BTreeMap, BTreeSet};

use peerage_client::{Answer, Call};
use peerage_core::api::RequestId;
use peerage_core::api::collection::Kind;
use peerage_core::hash::DEFAULT_BUCKET;
use peerage_core::limits::COLLECTION_PART_BYTES;

use super::regroup::Regrouper;
use super::split::Splitter;
use crate::tools::client::{Client, retry};
use crate::tools::failure::Failure;
use crate::tools::host::Host;
use crate::tools::text;

/// The stored form of a collection can be so many times as long as its JSON text.
pub(crate) const STORED_GROWTH: usize = 4;

/// The size of a part in a convergent bucket, where each member may rewrite a record of its own.
const CONVERGENT_PART_BYTES: usize = 8 * 1024;

const INCOMPLETE: &str = "its JSON text is incomplete";

/// What a cluster accepts.
#[derive(Debug)]
pub(crate) struct Limits {
    pub(crate) value_bytes_max: usize,
    /// The same for the buckets that have a limit of their own.
    pub(crate) buckets: BTreeMap<String, usize>,
    /// The buckets in which each part is stored at once.
    pub(crate) convergent: BTreeSet<String>,
}

/// A collection that is being written. Its key does not change before [`Upload::finish`], except in
/// a convergent bucket.
#[derive(Debug)]
pub(crate) struct Upload {
    key: Vec<u8>,
    kind: String,
    id: RequestId,
    /// Orders the members of a convergent set or hash before they are cut into parts.
    regrouper: Option<Regrouper>,
    splitter: Splitter,
    is_convergent: bool,
    sent: u64,
    /// The newest part, which may be the last.
    held: Option<Vec<u8>>,
}

impl Limits {
    pub(crate) fn of(client: &mut Client) -> Result<Self, Failure> {
        let bytes_max = |it: &Answer| usize::try_from(it.number("value_bytes_max")?).ok();
        let info = client.call(&Call::read("INFO"))?;
        let value_bytes_max = bytes_max(&info).unwrap_or(usize::MAX);
        let listed = client.call(&Call::read("BUCKETS")).ok().and_then(|it| it.objects("buckets"));
        let limit = |bucket: Answer| bucket.text("name").zip(bytes_max(&bucket));
        let convergent = listed.iter().flatten().filter(|bucket| bucket.claim("convergent"));
        Ok(Self {
            value_bytes_max,
            convergent: convergent.filter_map(|bucket| bucket.text("name")).collect(),
            buckets: listed.into_iter().flatten().filter_map(limit).collect(),
        })
    }

    /// Whether a collection with this JSON text may be too large for SET, and can go in parts.
    /// SET would store it without pages, so it takes only the size of a few parts.
    pub(crate) fn needs_parts(&self, bucket: Option<&str>, kind: &str, text: &[u8]) -> bool {
        if Kind::from_name(kind) == Some(Kind::Json) {
            return false;
        }
        let bucket = bucket.unwrap_or(DEFAULT_BUCKET);
        let of_bucket = self.buckets.get(bucket);
        let bytes_max = self.value_bytes_max.min(of_bucket.copied().unwrap_or(usize::MAX));
        text.len() > bytes_max.min(4 * COLLECTION_PART_BYTES) / STORED_GROWTH
    }
}

impl Upload {
    pub(crate) fn new(
        host: &Host,
        (bucket, key): (Option<&str>, &[u8]),
        kind: &str,
        limits: &Limits,
    ) -> Result<Self, Failure> {
        let is_convergent = limits.convergent.contains(bucket.unwrap_or(DEFAULT_BUCKET));
        let part_bytes = if is_convergent { CONVERGENT_PART_BYTES } else { COLLECTION_PART_BYTES };
        let part_bytes = limits.value_bytes_max.min(part_bytes);
        let splitter = Splitter::new(kind == Kind::Stream.name(), part_bytes);
        Ok(Self {
            key: key.into(),
            kind: kind.into(),
            id: new_id(host)?,
            regrouper: Kind::from_name(kind).filter(|_| is_convergent).and_then(Regrouper::new),
            splitter,
            is_convergent,
            sent: 0,
            held: None,
        })
    }

    /// Takes more of the JSON text. `address` adds the bucket and the level to a request.
    pub(crate) fn write(
        &mut self,
        client: &mut Client,
        text: &[u8],
        address: &dyn Fn(Call) -> Call,
    ) -> Result<(), Failure> {
        if self.regrouper.is_none() {
            return self.send_parts(client, text, address);
        }
        for &byte in text {
            let ready = self.regrouper.as_mut().map_or(Ok(None), |it| it.push(byte));
            if let Some(text) = ready.map_err(|why| self.invalid(why))? {
                self.send_parts(client, &text, address)?;
            }
        }
        Ok(())
    }

    /// Sends the parts that a text completes, except for the newest.
    fn send_parts(
        &mut self,
        client: &mut Client,
        text: &[u8],
        address: &dyn Fn(Call) -> Call,
    ) -> Result<(), Failure> {
        for &byte in text {
            let part = self.splitter.push(byte).map_err(|why| self.invalid(why))?;
            if let Some(previous) = part.and_then(|part| self.held.replace(part)) {
                let call = address(self.next_call(&client.host, &previous)?);
                retry::call(client, &call).inspect_err(|_| self.cancel(client, address))?;
            }
        }
        Ok(())
    }

    /// Replaces the key. `address` adds its expiry too.
    pub(crate) fn finish(
        mut self,
        client: &mut Client,
        address: &dyn Fn(Call) -> Call,
    ) -> Result<Answer, Failure> {
        if let Some(regrouper) = self.regrouper.take() {
            let rest = regrouper.finish().ok_or_else(|| self.invalid(INCOMPLETE))?;
            self.send_parts(client, &rest, address)?;
        }
        let last = self.held.take().filter(|_| self.splitter.is_complete());
        let last = last.ok_or_else(|| self.invalid(INCOMPLETE))?;
        let call = address(self.next_call(&client.host, &last)?.json("last", "true"));
        retry::write(client, &call).inspect_err(|_| self.cancel(client, address))
    }

    /// Frees the space of the parts after one has failed. If this fails too, they expire.
    fn cancel(&self, client: &mut Client, address: &dyn Fn(Call) -> Call) {
        if self.is_convergent {
            if self.sent > 1 {
                let key = text::printable_cut(&self.key, 60);
                client.host.note(&format!(
                    "peerage: warning: {key} now holds only some of the new members"
                ));
            }
            return;
        }
        let call = Call::write("SET_PART").bytes(&[("key", &self.key)]).json("cancel", "true");
        drop(client.call(&address(self.numbered(call))));
    }

    /// Adds the type, the upload and the number of the newest part.
    fn numbered(&self, call: Call) -> Call {
        let call = call.text(Kind::field_for(&self.kind), &self.kind);
        call.text("upload", &self.id.to_string()).number("part", self.sent)
    }

    fn next_call(&mut self, host: &Host, part: &[u8]) -> Result<Call, Failure> {
        self.sent += 1;
        let call = Call::write("SET_PART").bytes(&[("key", &self.key), ("value", part)]);
        let call = self.numbered(call);
        // A convergent part can be repeated as it is, and a retry with an id needs every replica.
        Ok(if self.is_convergent { call } else { call.request_id(new_id(host)?) })
    }

    fn invalid(&self, why: &str) -> Failure {
        let applied = if self.is_convergent && self.sent > 0 { "part of it" } else { "nothing" };
        Failure::Failed(format!("the value is no {}: {why}; {applied} was applied", self.kind))
    }
}

fn new_id(host: &Host) -> Result<RequestId, Failure> {
    host.new_request_id().map_err(|error| Failure::Failed(error.to_string()))
}
