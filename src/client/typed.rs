//! Values together with their Redis types, so that a hash which is read can be stored as a hash.
//!
//! [`Client::get`] returns a collection as JSON text, and [`Client::set`] always stores a string.

use super::request::last_expiry_ms;
use super::{Answer, Call, Client, Context, Request, ValueType, Written};

/// A value and its type.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TypedValue {
    /// The type.
    pub value_type: ValueType,
    /// A string's bytes, or the JSON text of a collection: an object of strings for a hash, an
    /// array of strings for a set or a list, an object from members to scores, which are strings,
    /// for a sorted set, and an object with the entries and consumer groups for a stream. A JSON
    /// document is its own text.
    pub bytes: Vec<u8>,
}

/// All siblings (concurrent values) of a key, with their types.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TypedSiblings {
    /// The values, starting with the winner; empty if the key is absent.
    pub values: Vec<TypedValue>,
    /// The causal context of all of the values.
    pub context: Context,
    /// When the last of the values expires, in Unix milliseconds; `None` if one never does.
    pub expires_ms: Option<u64>,
}

impl Client {
    /// Reads the winning value with its type; `None` if the key is absent.
    pub fn get_typed(&mut self, key: impl AsRef<[u8]>) -> Request<'_, Option<TypedValue>> {
        Request::new(self, Call::get(key.as_ref()), |answer| {
            let value_type = type_named(answer.text("type").as_deref())?;
            Ok(answer.value()?.map(|bytes| TypedValue { value_type, bytes }))
        })
    }

    /// Reads all siblings of a key with their types, and their causal context.
    pub fn siblings_typed(&mut self, key: impl AsRef<[u8]>) -> Request<'_, TypedSiblings> {
        Request::new(self, Call::siblings(key.as_ref()), TypedSiblings::of)
    }

    /// Replaces a key with a value of any type. A collection needs a majority, and takes
    /// [`Request::if_match`] instead of [`Request::after`]. Like [`Client::set`], it removes a TTL
    /// unless the request gives or keeps one.
    ///
    /// ```no_run
    /// # use peerage_client::{Client, Error};
    /// # async fn example(mut client: Client) -> Result<(), Error> {
    /// if let Some(value) = client.get_typed("user:1").await? {
    ///     client.set_typed("user:1:copy", &value).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn set_typed(&mut self, key: impl AsRef<[u8]>, value: &TypedValue) -> Request<'_, Written> {
        let (request, name) = (self.set(key, &value.bytes), value.value_type.name());
        if value.value_type == ValueType::String {
            return request;
        }
        request.with(|call| call.text(ValueType::field_for(name), name))
    }
}

impl TypedValue {
    /// A value of this type, in the form that [`TypedValue::bytes`] describes.
    pub fn new(value_type: ValueType, bytes: impl Into<Vec<u8>>) -> Self {
        Self { value_type, bytes: bytes.into() }
    }
}

impl TypedSiblings {
    fn of(answer: &Answer) -> Result<Self, String> {
        // `types` is there only if a value besides the winner is a collection.
        let names: Vec<String> = match answer.raw("types") {
            Some(raw) => serde_json::from_str(raw.get()).map_err(|error| error.to_string())?,
            None => answer.text("type").into_iter().collect(),
        };
        let values = answer.values()?.into_iter().enumerate().map(|(index, bytes)| {
            let value_type = type_named(names.get(index).map(String::as_str))?;
            Ok(TypedValue { value_type, bytes })
        });
        Ok(Self {
            values: values.collect::<Result<_, String>>()?,
            context: Context::of(answer)?,
            expires_ms: last_expiry_ms(answer)?,
        })
    }
}

/// A reply names no type for a string.
fn type_named(name: Option<&str>) -> Result<ValueType, String> {
    let Some(name) = name else { return Ok(ValueType::String) };
    ValueType::from_name(name).ok_or_else(|| format!("unknown type `{name}`"))
}
