//! The kind of Redis client on a connection, as far as its port and its commands show.

/// A port for clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Client,
    /// It serves only what a Redis Sentinel does.
    Sentinel,
    /// It lists, counts and reports only the keys of the slots of which this node is the master.
    RedisCluster,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Audience {
    /// `None` in a shell that neither holds commands nor dismisses clients.
    pub(crate) port: Option<Port>,
    pub(crate) vocabulary: Vocabulary,
    pub(crate) has_sent_sentinel: bool,
    pub(crate) dismissal: Option<Dismissal>,
}

/// The smallest of these sets that has all commands of a connection so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Vocabulary {
    /// What every library may send to a Sentinel.
    #[default]
    Discovery,
    /// All that a Sentinel accepts.
    Sentinel,
    Everything,
}

/// How a connection is closed, so that its client looks for another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dismissal {
    AfterReplies,
    /// A command got no reply, so a later reply would be taken for that one.
    WithoutReplies,
}

impl Audience {
    /// Whether the client uses the node only as a Sentinel.
    pub(crate) fn is_sentinel(self) -> bool {
        self.port == Some(Port::Sentinel)
            || self.has_sent_sentinel && self.vocabulary <= Vocabulary::Sentinel
    }

    /// The mode in INFO and HELLO. The .NET client sends SENTINEL to every server, and then goes by
    /// this mode. Only to a server that it takes for no Sentinel does it first send CLIENT or
    /// CONFIG.
    pub(crate) fn mode(self) -> &'static str {
        let only_discovers = self.has_sent_sentinel && self.vocabulary == Vocabulary::Discovery;
        match self.port {
            Some(Port::RedisCluster) => "cluster",
            Some(Port::Sentinel) => "sentinel",
            Some(Port::Client) if only_discovers => "sentinel",
            Some(Port::Client) | None => "standalone",
        }
    }
}
