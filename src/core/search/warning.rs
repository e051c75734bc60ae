//! The mistakes in a query that the parser tolerates.

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Warning {
    UnclosedQuote,
    /// The query names a field that no value has.
    MissingField(String),
    Other(String),
}

impl Warning {
    pub(super) fn text(&self) -> &str {
        match self {
            Self::UnclosedQuote => "a quotation mark is not closed",
            Self::MissingField(text) | Self::Other(text) => text,
        }
    }
}
