//! What a cluster tells a member of another cluster that it refuses. The released refusal has only
//! a code and a text, so the evidence is the last sentence of that text.

/// What the refusing cluster knows that may prove the refused node a stray.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// The cluster misses a member with the node's name or address.
    MissesNode,
    /// The cluster has several members, or data.
    InUse,
}

impl Evidence {
    /// The ending of the refusal's text.
    pub(crate) fn encode(self) -> &'static str {
        match self {
            Self::MissesNode => ". The first cluster misses a member with that name or address",
            Self::InUse => ". The first cluster is in use",
        }
    }

    pub(crate) fn decode(refusal: &str) -> Option<Self> {
        [Self::MissesNode, Self::InUse]
            .into_iter()
            .find(|evidence| refusal.ends_with(evidence.encode()))
    }
}
