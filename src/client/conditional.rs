//! Conditional writes: locks, compare-and-set, counters and swaps.
//!
//! Each of them reads and writes a key in one step, and needs a majority of the key's replicas.
//! Give them a [request id](Request::id): a retry then returns the first result.

use super::{Answer, Call, Client, Context, Deleted, Error, Refused, Request, Written, json};

/// The error code of a write whose condition did not hold.
const CONDITION_FAILED: &str = "condition_failed";

impl Client {
    /// Adds `by` to a counter and returns its new value. A missing key counts as 0, and a key keeps
    /// its TTL.
    pub fn incr(&mut self, key: impl AsRef<[u8]>, by: i64) -> Request<'_, i64> {
        Request::new(self, Call::incr(key.as_ref(), by), |answer| {
            let value = answer.raw("value").and_then(|raw| raw.get().parse().ok());
            value.ok_or_else(|| String::from("missing `value`"))
        })
    }

    /// Adds `by` to a floating-point number and returns its new value.
    pub fn incr_float(&mut self, key: impl AsRef<[u8]>, by: f64) -> Request<'_, f64> {
        Request::new(self, Call::incr_float(key.as_ref(), &by.to_string()), |answer| {
            let text = answer.value()?.and_then(|value| String::from_utf8(value).ok());
            text.and_then(|text| text.parse().ok()).ok_or_else(|| String::from("missing `value`"))
        })
    }

    /// Appends to a value, or creates it, and returns its new length in bytes.
    pub fn append(&mut self, key: impl AsRef<[u8]>, suffix: impl AsRef<[u8]>) -> Request<'_, u64> {
        Request::new(self, Call::append(key.as_ref(), suffix.as_ref()), |answer| {
            answer.number("length").ok_or_else(|| String::from("missing `length`"))
        })
    }

    /// Writes a value and returns the one that it replaced.
    pub fn get_set(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Request<'_, Option<Vec<u8>>> {
        Request::new(self, Call::set(key.as_ref(), value.as_ref()).previous(), previous)
    }

    /// Deletes a key and returns its value.
    pub fn get_delete(&mut self, key: impl AsRef<[u8]>) -> Request<'_, Option<Vec<u8>>> {
        Request::new(self, Call::delete(key.as_ref()).previous(), previous)
    }

    /// Deletes a key only if it holds `value`, which is how the holder of a lock releases it.
    /// Otherwise see [`Error::is_condition_failed`].
    pub fn delete_if_value(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Request<'_, Deleted> {
        Request::new(self, Call::delete_if_value(key.as_ref(), value.as_ref()), Deleted::of)
    }
}

impl Request<'_, Written> {
    /// Writes only if the key has no value. Otherwise see [`Error::is_condition_failed`].
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use peerage_client::{Client, Error};
    /// # async fn example(mut client: Client) -> Result<(), Error> {
    /// match client.set("lock", "me").if_absent().ttl(Duration::from_secs(30)).await {
    ///     Ok(lock) => drop(client.delete("lock").if_match(&lock.context).await?),
    ///     Err(error) if error.is_condition_failed() => println!("somebody else holds it"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn if_absent(self) -> Self {
        self.map_call(Call::if_absent)
    }

    /// Writes only if the key has a value.
    pub fn if_present(self) -> Self {
        self.map_call(Call::if_present)
    }

    /// Writes only if the key still holds the version that this context came with.
    pub fn if_match(self, context: &Context) -> Self {
        self.map_call(|call| call.if_match(context.token()))
    }
}

impl Request<'_, Deleted> {
    /// Deletes only if the key still holds the version that this context came with.
    pub fn if_match(self, context: &Context) -> Self {
        self.map_call(|call| call.if_match(context.token()))
    }
}

impl Error {
    /// Whether a conditional write was refused because its condition did not hold.
    pub fn is_condition_failed(&self) -> bool {
        self.code() == Some(CONDITION_FAILED)
    }
}

impl Refused {
    /// Whether the write ran and this is its result, which every attempt under its id gets.
    pub(super) fn is_result(&self) -> bool {
        let code = self.reasons.last().and_then(|last| last.code.as_deref());
        matches!(code, Some(CONDITION_FAILED | "not_a_number" | "overflow"))
    }
}

impl Call {
    /// INCR.
    pub fn incr(key: &[u8], by: i64) -> Self {
        Self::write("INCR").bytes(&[("key", key)]).json("by", &by.to_string())
    }

    /// INCRBYFLOAT, with the amount in decimal.
    pub fn incr_float(key: &[u8], by: &str) -> Self {
        Self::write("INCRBYFLOAT").bytes(&[("key", key)]).json("by", &json::json_string(by))
    }

    /// APPEND.
    pub fn append(key: &[u8], suffix: &[u8]) -> Self {
        Self::write("APPEND").bytes(&[("key", key), ("value", suffix)])
    }

    /// DELETE of a key that holds `value`.
    pub fn delete_if_value(key: &[u8], value: &[u8]) -> Self {
        Self::write("DELETE").bytes(&[("key", key), ("if_value", value)])
    }

    /// Makes a SET depend on the key having no value.
    #[must_use]
    pub fn if_absent(self) -> Self {
        self.json("if_absent", "true")
    }

    /// Makes a SET depend on the key having a value.
    #[must_use]
    pub fn if_present(self) -> Self {
        self.if_match("*")
    }

    /// Makes a SET or DELETE depend on the key holding the version of this context token.
    #[must_use]
    pub fn if_match(self, token: &str) -> Self {
        self.text("if_match", token)
    }

    /// Makes a SET or DELETE return the value that it replaces, in the field `previous`.
    #[must_use]
    pub fn previous(self) -> Self {
        self.json("previous", "true")
    }
}

fn previous(answer: &Answer) -> Result<Option<Vec<u8>>, String> {
    answer.bytes("previous")
}
