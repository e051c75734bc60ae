//! The report data model: the events that affected one key, up to the violation.
//!
//! Every report format renders a `Story`. Its rows are the key's events plus node and network
//! faults. Control-plane messages carry no values and are omitted. Each row lists its immediate
//! predecessors, so its causal past is a graph traversal. Invariants: a row's parents have smaller
//! ids, and the rows of each lane, including the world lane, form a chain.

use serde::Serialize;

/// Name of the format.
pub const FORMAT: &str = "peerage-trace";
/// Format version, incremented when a reader of an older version would misread a report.
pub const VERSION: u32 = 1;

/// The report data of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Story {
    /// [`FORMAT`].
    pub format: &'static str,
    /// [`VERSION`].
    pub version: u32,
    /// The scenario's name.
    pub name: String,
    /// The seed of the run.
    pub seed: u64,
    /// The command that reproduces the run.
    pub replay: String,
    /// The trace hash over all events, including those omitted here.
    pub hash: String,
    /// Whether all invariants held.
    pub held: bool,
    /// The verdict as text.
    pub verdict: String,
    /// The scenario's options, as pairs of name and formatted value.
    pub options: Vec<(&'static str, String)>,
    /// Counters of the run.
    pub tally: Vec<(&'static str, u64)>,
    /// The key that the report focuses on.
    pub key: String,
    /// Every key that the rows refer to.
    pub keys: Vec<String>,
    /// Nodes and clients in drawing order; the world lane is first.
    pub lanes: Vec<Lane>,
    /// The events in chronological order.
    pub rows: Vec<Row>,
    /// Number of events omitted because of the row limit.
    pub left_out: usize,
    /// The network partitions.
    pub cuts: Vec<Cut>,
    /// The periods in which a node was down or paused.
    pub gaps: Vec<Gap>,
    /// The versions of the key, in the order in which they were minted.
    pub versions: Vec<Version>,
    /// The row of the violation, and its causal past.
    pub violation: Option<Past>,
}

/// A column of the space-time diagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Lane {
    /// The lane's label.
    pub name: String,
    /// The kind of participant.
    pub kind: LaneKind,
}

/// The kind of participant that a lane shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LaneKind {
    /// Network events and violations.
    World,
    /// A client of the scenario.
    Client,
    /// A checker client, which sends requests only at the end of the run.
    Judge,
    /// A node.
    Node,
}

/// The kind of event in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RowKind {
    /// A client sends a request.
    Ask,
    /// A node receives the request.
    Question,
    /// A node sends the reply.
    Reply,
    /// A client receives the reply, or gives up on it.
    Answer,
    /// A message leaves a node.
    Send,
    /// A message arrives at a node.
    Arrive,
    /// A message arrives for a connection that no longer exists.
    Unheard,
    /// A node adds or removes a version.
    Put,
    /// A node's puts become durable.
    Durable,
    /// A process starts.
    Start,
    /// A process stops.
    Stop,
    /// Any other fault, or the recovery from one.
    Fault,
    /// An invariant is violated.
    Violation,
}

/// How a row is coloured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Tone {
    /// The default colour.
    #[default]
    Plain,
    /// Success.
    Ok,
    /// Nothing was applied.
    Refused,
    /// The outcome is unknown.
    Unknown,
    /// A new version is created.
    Born,
    /// The key has siblings.
    Siblings,
    /// A fault or violation.
    Bad,
}

/// One event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Row {
    /// The row's index in [`Story::rows`].
    pub id: usize,
    /// Microseconds since cluster bootstrap.
    pub at_us: i64,
    /// The index of its lane in [`Story::lanes`].
    pub lane: usize,
    /// The kind of event.
    pub kind: RowKind,
    /// The row's colour.
    pub tone: Tone,
    /// A short description.
    pub title: String,
    /// Detail lines.
    pub notes: Vec<String>,
    /// Indexes into [`Story::keys`].
    pub keys: Vec<usize>,
    /// The immediate predecessors: the previous row of its lane, and causes on other lanes.
    pub parents: Vec<usize>,
    /// The row whose message arrives here.
    pub from: Option<usize>,
    /// The destination lane of a message.
    pub to: Option<usize>,
    /// Whether the message was lost.
    pub lost: bool,
    /// For a request, the row of its reply.
    pub until: Option<usize>,
}

/// A network partition: a period in which some directed links were cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cut {
    /// Start time, in microseconds since cluster bootstrap.
    pub from_us: i64,
    /// End time, in microseconds since cluster bootstrap.
    pub to_us: i64,
    /// The cut links, as source and destination lanes.
    pub pairs: Vec<(usize, usize)>,
    /// A description of the partition.
    pub title: String,
}

/// A period in which a node was down or paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The node's lane.
    pub lane: usize,
    /// Start time, in microseconds since cluster bootstrap.
    pub from_us: i64,
    /// End time, in microseconds since cluster bootstrap.
    pub to_us: i64,
    /// Whether the process was paused rather than down.
    pub paused: bool,
}

/// One version of the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Version {
    /// The version's short name in this report.
    pub name: String,
    /// The version's dot, as printed in logs.
    pub dot: String,
    /// The value; `None` for a delete.
    pub value: Option<String>,
    /// The row that minted it.
    pub row: usize,
    /// The versions that it superseded.
    pub replaces: Vec<String>,
    /// The version's final state.
    pub state: VersionState,
}

/// The final state of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum VersionState {
    /// The last read in the report returned it.
    Live,
    /// Another version superseded it.
    Replaced,
    /// The violation names it.
    Wronged,
    /// None of these.
    Unseen,
}

/// A row and its causal past.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Past {
    /// The row's id.
    pub row: usize,
    /// The ids of the rows in its causal past, ending with the row itself.
    pub past: Vec<usize>,
}

impl Story {
    /// The vector clock of each row: the number of rows of each lane in its causal past (Mattern,
    /// "Virtual Time and Global States of Distributed Systems", 1988).
    pub fn clocks(&self) -> Vec<Vec<usize>> {
        let mut clocks: Vec<Vec<usize>> = Vec::with_capacity(self.rows.len());
        for row in &self.rows {
            let mut clock = vec![0; self.lanes.len()];
            for parent in &row.parents {
                for (mine, theirs) in clock.iter_mut().zip(&clocks[*parent]) {
                    *mine = (*mine).max(*theirs);
                }
            }
            clock[row.lane] += 1;
            clocks.push(clock);
        }
        clocks
    }

    /// The causal past of `row`, including itself, computed from the vector clocks.
    pub fn past(&self, row: usize) -> Vec<usize> {
        let clocks = self.clocks();
        let known = &clocks[row];
        let before = |other: &Row| clocks[other.id][other.lane] <= known[other.lane];
        self.rows.iter().filter(|other| before(other)).map(|other| other.id).collect()
    }
}
