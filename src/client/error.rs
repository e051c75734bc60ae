//! The two error outcomes of a request. Together with `Ok` they are the three outcomes of every
//! Peerage protocol. As distinct types, they keep a program from mistaking "unknown" for "failed".

use std::fmt;

use super::answer::Answer;

/// A request that was refused, or whose outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Nothing was applied and nothing will be. [`Refused::reasons`] says what to do next.
    #[error("{0}")]
    Refused(Refused),
    /// The write may have been applied, or may still be. Read the key to find out, or write it
    /// again if that is safe.
    #[error("{0}")]
    Unknown(Unknown),
}

/// A refusal: none of the nodes tried applied anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The reason from each node, in the order tried; never empty.
    pub reasons: Vec<Reason>,
    /// Whether the last reason is final, because any retry would get the same error. Otherwise
    /// every node was tried, and the request may be retried.
    pub is_final: bool,
}

/// One node's error, or the reason why it did not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    /// The node's address, as HOST:PORT.
    pub node: String,
    /// The stable error code; `None` if the node was unreachable or did not answer a read.
    pub code: Option<String>,
    /// The error message.
    pub text: String,
    /// The back-off that the node asks for, in milliseconds; 0 if none.
    pub retry_after_ms: u64,
}

/// A write whose outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unknown {
    /// The node that the write was sent to.
    pub node: String,
    /// The error message.
    pub text: String,
}

impl Error {
    /// The error code of the last refusal, `outcome_unknown`, or `None` if no node answered.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Refused(refused) => refused.reasons.last().and_then(|last| last.code.as_deref()),
            Self::Unknown(_) => Some("outcome_unknown"),
        }
    }

    /// The error message, without the node's address.
    pub fn text(&self) -> &str {
        match self {
            Self::Refused(refused) => refused.reasons.last().map_or("", |last| &last.text),
            Self::Unknown(unknown) => &unknown.text,
        }
    }

    /// The longest back-off that any node asked for, in milliseconds; 0 if none did.
    pub fn retry_after_ms(&self) -> u64 {
        let reasons = match self {
            Self::Refused(refused) => refused.reasons.as_slice(),
            Self::Unknown(_) => &[],
        };
        reasons.iter().map(|reason| reason.retry_after_ms).max().unwrap_or(0)
    }

    /// Whether a node refused the client's token: it is wrong or missing, or this address is locked
    /// out after too many wrong ones.
    pub fn is_unauthenticated(&self) -> bool {
        matches!(self.code(), Some("wrong_token" | "not_authenticated" | "too_many_failures"))
    }

    /// Whether the write may have been applied.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }
}

impl Reason {
    /// The refusal in a reply from `node`.
    pub(super) fn of(node: &str, answer: &Answer) -> Self {
        let text = answer.text("error").unwrap_or_else(|| String::from("no error message"));
        let retry_after_ms = answer.number("retry_after_ms").unwrap_or(0);
        Self { node: node.to_owned(), code: answer.text("code"), text, retry_after_ms }
    }

    /// A failure to get a reply from `node`.
    pub(super) fn silent(node: &str, error: &impl fmt::Display) -> Self {
        let text = error.to_string();
        Self { node: node.to_owned(), code: None, text, retry_after_ms: 0 }
    }

    /// Whether the failure is specific to this node, so that another may succeed.
    pub(super) fn is_of_this_node(&self) -> bool {
        matches!(
            self.code.as_deref(),
            None | Some(
                "no_cluster"
                    | "shutting_down"
                    | "overloaded"
                    | "unavailable"
                    | "stale"
                    | "not_primary"
            )
        )
    }
}

impl From<Reason> for Refused {
    fn from(reason: Reason) -> Self {
        let is_final = !reason.is_of_this_node();
        Self { reasons: vec![reason], is_final }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.node, self.text)
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decisive = if self.is_final { self.reasons.len().saturating_sub(1) } else { 0 };
        for (index, reason) in self.reasons.iter().skip(decisive).enumerate() {
            let space = if index == 0 { "" } else { "; " };
            write!(f, "{space}{reason}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.node, self.text)
    }
}

impl Unknown {
    /// The write was sent to `node`, which did not answer.
    pub(super) fn silent(node: &str, error: &impl fmt::Display) -> Self {
        let text = format!(
            "the write was sent, but the node did not reply ({error}). It may or may not have \
             been applied. Read it back to check, or repeat the write if that is safe"
        );
        Self { node: node.to_owned(), text }
    }
}
