//! Values together with their Redis types, so that a hash which is read can be stored as a hash.
//!
//! [`Client::get`] returns a collection as JSON text, and [`Client::set`] always stores a string.

use super::{Answer, Call, Client, Context, Request, Written};
use crate::api::collection::Kind;

/// The Redis type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ValueType {
    /// Any bytes.
    String,
    /// A JSON object of strings.
    Hash,
    /// A JSON array of strings.
    Set,
    /// A JSON array of strings, in order.
    List,
    /// A JSON object from members to scores, which are strings.
    SortedSet,
    /// A JSON object with the entries and consumer groups.
    Stream,
}

/// A value and its type.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TypedValue {
    /// The type.
    pub value_type: ValueType,
    /// A string's bytes, or the JSON text of a collection.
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
}

impl Client {
    /// Reads the winning value with its type; `None` if the key is absent.
    pub fn get_typed(&mut self, key: impl AsRef<[u8]>) -> Request<'_, Option<TypedValue>> {
        Request::new(self, Call::get(key.as_ref()), |answer| {
            let value_type = ValueType::named(answer.text("type").as_deref())?;
            Ok(answer.value()?.map(|bytes| TypedValue { value_type, bytes }))
        })
    }

    /// Reads all siblings of a key with their types, and their causal context.
    pub fn siblings_typed(&mut self, key: impl AsRef<[u8]>) -> Request<'_, TypedSiblings> {
        Request::new(self, Call::siblings(key.as_ref()), TypedSiblings::of)
    }

    /// Replaces a key with a value of any type. A collection needs a majority, and takes
    /// [`Request::if_match`] instead of [`Request::after`].
    ///
    /// ```no_run
    /// # use peerage::client::{Client, Error};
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
        request.with(|call| call.text(Kind::field_for(name), name))
    }
}

impl ValueType {
    const ALL: [Self; 6] =
        [Self::String, Self::Hash, Self::Set, Self::List, Self::SortedSet, Self::Stream];

    /// The name that Redis's `TYPE` gives it.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::List => "list",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
        }
    }

    /// A reply names no type for a string.
    fn named(name: Option<&str>) -> Result<Self, String> {
        let Some(name) = name else { return Ok(Self::String) };
        let known = Self::ALL.into_iter().find(|it| it.name() == name);
        known.ok_or_else(|| format!("unknown type `{name}`"))
    }
}

impl TypedValue {
    /// A value of this type, in the form that [`ValueType`] describes.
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
            let value_type = ValueType::named(names.get(index).map(String::as_str))?;
            Ok(TypedValue { value_type, bytes })
        });
        Ok(Self { values: values.collect::<Result<_, String>>()?, context: Context::of(answer)? })
    }
}
