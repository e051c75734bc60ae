//! An untyped request: one line of newline-JSON, and whether it is safe to retry.
//!
//! Keys and values are bytes. They are sent as strings if all of them are UTF-8, else in base64.

use std::fmt::Write as _;
use std::time::Duration;

use peerage_core::api::search::SEARCH_COMMANDS;
use peerage_core::api::{Consistency as Level, RequestId, Session};

use super::json;

/// A request: a command name and its fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    text: String,
    kind: Kind,
    id: Option<RequestId>,
    pub(super) is_first_attempt: bool,
    in_session: bool,
    /// How long the node may hold the request, on top of its timeout.
    pub(super) wait: Duration,
}

/// Whether a request reads or writes, which decides whether it may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A read, which is always safe to retry.
    Read,
    /// A write, which is retried only if it was certainly not applied or if it has a request id.
    Write,
}

/// One item of a batch: `(key, value)`, or `(key, value, ttl)` with `None` for no expiry.
pub trait Item {
    /// The key.
    fn key(&self) -> &[u8];
    /// The value to write.
    fn value(&self) -> &[u8];
    /// The TTL, if any.
    fn ttl(&self) -> Option<Duration>;
}

impl<K: AsRef<[u8]>, V: AsRef<[u8]>> Item for (K, V) {
    fn key(&self) -> &[u8] {
        self.0.as_ref()
    }

    fn value(&self) -> &[u8] {
        self.1.as_ref()
    }

    fn ttl(&self) -> Option<Duration> {
        None
    }
}

impl<K: AsRef<[u8]>, V: AsRef<[u8]>> Item for (K, V, Option<Duration>) {
    fn key(&self) -> &[u8] {
        self.0.as_ref()
    }

    fn value(&self) -> &[u8] {
        self.1.as_ref()
    }

    fn ttl(&self) -> Option<Duration> {
        self.2
    }
}

impl Call {
    /// A read-only request with this command name.
    pub fn read(command: &str) -> Self {
        Self::new(command, Kind::Read)
    }

    /// A request with this command name that may write.
    pub fn write(command: &str) -> Self {
        Self::new(command, Kind::Write)
    }

    /// GET: reads the winning value.
    pub fn get(key: &[u8]) -> Self {
        Self::read("GET").bytes(&[("key", key)])
    }

    /// GET of all siblings (concurrent values), with the causal context that supersedes them.
    pub fn siblings(key: &[u8]) -> Self {
        Self::get(key).json("siblings", "true")
    }

    /// MGET: reads each key independently.
    pub fn mget<K: AsRef<[u8]>>(keys: &[K]) -> Self {
        let keys: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
        let plain = keys.iter().all(|key| is_text(key));
        let names: Vec<String> = keys.iter().map(|key| string(key, plain)).collect();
        Self::read("MGET").encoded(plain).json("keys", &format!("[{}]", names.join(",")))
    }

    /// SET.
    pub fn set(key: &[u8], value: &[u8]) -> Self {
        Self::write("SET").bytes(&[("key", key), ("value", value)])
    }

    /// DELETE.
    pub fn delete(key: &[u8]) -> Self {
        Self::write("DELETE").bytes(&[("key", key)])
    }

    /// `BULK_SET`: an atomic batch. It is refused if a key appears twice.
    pub fn bulk_set(items: &[impl Item]) -> Self {
        let plain = items.iter().all(|item| is_text(item.key()) && is_text(item.value()));
        let mut list = String::from("[");
        for (index, item) in items.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            let (key, value) = (string(item.key(), plain), string(item.value(), plain));
            write!(list, "{comma}{{\"key\":{key},\"value\":{value}").expect(TAKES_TEXT);
            if let Some(ttl) = item.ttl() {
                write!(list, ",\"ttl\":{}", seconds(ttl)).expect(TAKES_TEXT);
            }
            list.push('}');
        }
        list.push(']');
        Self::write("BULK_SET").encoded(plain).json("distinct", "true").json("items", &list)
    }

    /// SCAN: a page of about `limit` keys starting at `cursor`, in ring order.
    pub fn scan(cursor: u64, limit: u64) -> Self {
        Self::read("SCAN").text("cursor", &cursor.to_string()).number("limit", limit)
    }

    fn new(command: &str, kind: Kind) -> Self {
        let in_session = Session::is_carried_by(command) || SEARCH_COMMANDS.contains(&command);
        Self {
            text: format!("{{\"cmd\":\"{command}\""),
            kind,
            id: None,
            is_first_attempt: false,
            in_session,
            wait: Duration::ZERO,
        }
    }

    /// Whether the request carries the session token, as reads and writes of named keys do.
    pub fn is_in_session(&self) -> bool {
        self.in_session
    }

    /// Whether the request is a read or a write.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// OUTCOME: asks whether the write of `key` with this request id was applied.
    pub fn outcome(id: RequestId, key: &[u8]) -> Self {
        Self::read("OUTCOME").bytes(&[("key", key)]).text("request_id", &id.to_string())
    }

    /// Sets the request id (idempotency key), which must be unique to this write. Nodes apply the
    /// write once, however often it is sent.
    #[must_use]
    pub fn request_id(self, id: RequestId) -> Self {
        Self { id: Some(id), ..self.text("request_id", &id.to_string()) }
    }

    /// Marks this as the first attempt with its id, which saves the nodes a retry marker. The
    /// client drops the flag when it retries on another node; a caller that retries later must omit
    /// it.
    #[must_use]
    pub fn first_try(self) -> Self {
        Self { is_first_attempt: true, ..self }
    }

    /// Lets the node wait so long for something to report.
    pub(super) fn waiting(self, wait: Duration) -> Self {
        let ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        Self { wait, ..self.number("wait_ms", ms) }
    }

    /// The request id, if set.
    pub fn id(&self) -> Option<RequestId> {
        self.id
    }

    /// Sets the TTL, with millisecond precision; `None` means no expiry.
    #[must_use]
    pub fn ttl(self, ttl: Option<Duration>) -> Self {
        ttl.map(seconds).into_iter().fold(self, |call, seconds| call.json("ttl", &seconds))
    }

    /// Adds a string field.
    #[must_use]
    pub fn text(self, name: &str, value: &str) -> Self {
        self.json(name, &json::json_string(value))
    }

    /// Adds a numeric field.
    #[must_use]
    pub fn number(self, name: &str, value: u64) -> Self {
        self.json(name, &value.to_string())
    }

    /// Adds a field with this raw JSON value, which must be a single line.
    #[must_use]
    pub fn json(mut self, name: &str, value: &str) -> Self {
        debug_assert!(!value.contains('\n'), "a request is one line");
        write!(self.text, ",\"{name}\":{value}").expect(TAKES_TEXT);
        self
    }

    /// Adds all key and value fields, in base64 if any of them is not UTF-8. Call it only once,
    /// because one encoding applies to the whole request.
    #[must_use]
    pub fn bytes(self, fields: &[(&str, &[u8])]) -> Self {
        let plain = fields.iter().all(|(_, bytes)| is_text(bytes));
        let call = self.encoded(plain);
        fields.iter().fold(call, |call, (name, bytes)| call.json(name, &string(bytes, plain)))
    }

    /// Sets the consistency level.
    #[must_use]
    pub fn level(self, level: Level) -> Self {
        self.text("level", level.name())
    }

    /// Sets the number of replicas required (R or W), overriding the level.
    #[must_use]
    pub fn replicas(self, number: u8) -> Self {
        let name = match self.kind {
            Kind::Read => "r",
            Kind::Write => "w",
        };
        self.number(name, u64::from(number))
    }

    /// The request's wire form, including the newline.
    pub fn line(&self) -> String {
        format!("{}}}\n", self.text)
    }

    fn encoded(self, plain: bool) -> Self {
        if plain { self } else { self.text("encoding", "base64") }
    }
}

const TAKES_TEXT: &str = "a string takes any text";

/// Formats a TTL for the protocol: seconds with three decimals, at least one millisecond.
fn seconds(time: Duration) -> String {
    let time = time.max(Duration::from_millis(1));
    format!("{}.{:03}", time.as_secs(), time.subsec_millis())
}

fn is_text(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok()
}

fn string(bytes: &[u8], plain: bool) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if plain => json::json_string(text),
        Ok(_) | Err(_) => json::json_string(&json::base64(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_one_line_of_json_whatever_its_bytes() {
        let call =
            Call::write("SET").text("key", "a\n\"b\"").number("w", 2).json("siblings", "true");
        let line = "{\"cmd\":\"SET\",\"key\":\"a\\n\\\"b\\\"\",\"w\":2,\"siblings\":true}\n";
        assert_eq!(call.line(), line);
    }

    #[test]
    fn bytes_that_are_not_text_travel_in_base64() {
        assert_eq!(Call::get(b"k").line(), "{\"cmd\":\"GET\",\"key\":\"k\"}\n");
        let nul = "{\"cmd\":\"SET\",\"key\":\"k\",\"value\":\"a\\u0000\"}\n";
        assert_eq!(Call::set(b"k", b"a\0").line(), nul);
        let binary =
            "{\"cmd\":\"SET\",\"encoding\":\"base64\",\"key\":\"aw==\",\"value\":\"/w==\"}\n";
        assert_eq!(Call::set(b"k", b"\xff").line(), binary);
    }

    #[test]
    fn one_binary_item_puts_the_whole_batch_in_base64() {
        assert_eq!(
            Call::bulk_set(&[("a", "{\"n\":1}"), ("b", "")]).line(),
            concat!(
                r#"{"cmd":"BULK_SET","distinct":true,"items":[{"key":"a","value":"{\"n\":1}"},"#,
                r#"{"key":"b","value":""}]}"#,
                "\n"
            )
        );
        assert_eq!(
            Call::bulk_set(&[("a", &b"b"[..]), ("b", b"\xff")]).line(),
            concat!(
                r#"{"cmd":"BULK_SET","encoding":"base64","distinct":true,"#,
                r#""items":[{"key":"YQ==","value":"Yg=="},"#,
                r#"{"key":"Yg==","value":"/w=="}]}"#,
                "\n"
            )
        );
    }

    #[test]
    fn each_item_of_a_batch_may_have_its_own_ttl() {
        let items = [("a", "1", Some(Duration::from_micros(1_500_900))), ("b", "2", None)];
        let line = Call::bulk_set(&items).line();
        let ends = r#""items":[{"key":"a","value":"1","ttl":1.500},{"key":"b","value":"2"}]"#;
        assert!(line.contains(ends), "{line}");
        let shortest = Call::set(b"k", b"v").ttl(Some(Duration::ZERO)).line();
        assert!(shortest.ends_with(",\"ttl\":0.001}\n"), "{shortest}");
        assert_eq!(Call::set(b"k", b"v").ttl(None), Call::set(b"k", b"v"));
    }

    #[test]
    fn the_replica_count_is_sent_as_r_or_w() {
        let local = Call::get(b"k").level(Level::Local).line();
        assert_eq!(local, "{\"cmd\":\"GET\",\"key\":\"k\",\"level\":\"local\"}\n");
        let read = Call::get(b"k").level(Level::All).replicas(2).line();
        assert_eq!(read, "{\"cmd\":\"GET\",\"key\":\"k\",\"level\":\"all\",\"r\":2}\n");
        assert!(Call::delete(b"k").replicas(1).line().ends_with(",\"w\":1}\n"));
    }
}
