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
    /// Whether it has sent a command that a Sentinel lacks.
    pub(crate) uses_server: bool,
    pub(crate) has_sent_sentinel: bool,
    pub(crate) dismissal: Option<Dismissal>,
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
        self.port == Some(Port::Sentinel) || self.has_sent_sentinel && !self.uses_server
    }

    /// The mode in INFO and HELLO. The .NET client sends SENTINEL to every server, and then goes by
    /// this mode, so only the port can decide it.
    pub(crate) fn mode(self) -> &'static str {
        match self.port {
            Some(Port::RedisCluster) => "cluster",
            Some(Port::Sentinel) => "sentinel",
            Some(Port::Client) | None => "standalone",
        }
    }
}
