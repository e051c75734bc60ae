//! The fault catalogue: the name, description and parameters of every fault.
//!
//! This one table serves `sim list-faults`, the scenario file parser and the docs. Random runs use
//! all of its faults.

use peerage_core::marks;

use super::aim::BLOWS;
use super::disk::Unsynced;
use super::{
    Aim, BadWrite, ClientFault, CrashKind, Death, DirectoryOps, DiskFault, Fault, LinkFault,
    NodeFault, RingStep, RotTarget,
};
use crate::scenario::Place;

/// One fault of [`CATALOGUE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kind {
    /// The fault's name in scenario files.
    pub name: &'static str,
    /// The part of the system that the fault affects.
    pub area: Area,
    /// A one-line description.
    pub does: &'static str,
    /// Names and types of the parameters, in order.
    pub fields: &'static [(&'static str, Shape)],
}

/// The category of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Area {
    /// The network between nodes.
    Network,
    /// Processes and clocks.
    Process,
    /// Disks.
    Disk,
    /// Operator actions.
    Operator,
    /// Client misbehaviour.
    Client,
}

/// The type of a fault parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A node.
    Node,
    /// Nodes.
    Nodes,
    /// Groups of nodes.
    Groups,
    /// A time in microseconds.
    Time,
    /// A client.
    Client,
    /// A signed wall-clock offset in milliseconds.
    Jump,
    /// A number.
    Number,
    /// One of these keywords; the first is the default.
    Word(&'static [&'static str]),
}

/// The value of a fault parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// See [`Shape::Node`].
    Node(Place),
    /// See [`Shape::Nodes`].
    Nodes(Vec<Place>),
    /// See [`Shape::Groups`].
    Groups(Vec<Vec<Place>>),
    /// See [`Shape::Time`].
    Time(u64),
    /// See [`Shape::Client`]: its index in the scenario.
    Client(usize),
    /// See [`Shape::Jump`].
    Jump(i64),
    /// See [`Shape::Number`].
    Number(u64),
    /// See [`Shape::Word`].
    Word(&'static str),
}

const NODE: (&str, Shape) = ("node", Shape::Node);
const SPAN: (&str, Shape) = ("for", Shape::Time);
const ROTTING: &[&str] = &["anywhere", "record", "newest", "header", "sector", "sealed", "last"];
const DEATHS: &[&str] = &["crash", "power_loss", "rot"];
const UNSYNCED: &[&str] = &["random", "none", "all"];
const NAMES: &[&str] = &["any", "manifest"];

/// Every fault.
pub const CATALOGUE: &[Kind] = &[
    Kind {
        name: "start",
        area: Area::Process,
        does: "starts a node that is not running",
        fields: &[NODE],
    },
    Kind {
        name: "crash",
        area: Area::Process,
        does: "kills the process; writes already handed to the operating system survive",
        fields: &[NODE],
    },
    Kind {
        name: "stop",
        area: Area::Process,
        does: "stops the process gracefully: it hands its logs over and tells its peers",
        fields: &[NODE],
    },
    Kind {
        name: "memory_full",
        area: Area::Process,
        does: "leaves a running process no memory for new values for a while",
        fields: &[NODE, SPAN],
    },
    Kind {
        name: "memory_stays_full",
        area: Area::Process,
        does: "leaves a running process no memory for new values; joins must complete anyway",
        fields: &[NODE],
    },
    Kind {
        name: "power_loss",
        area: Area::Process,
        does: "cuts the power; each unsynced sector is either kept or lost",
        fields: &[("nodes", Shape::Nodes), ("keep_unsynced", Shape::Word(UNSYNCED))],
    },
    Kind {
        name: "partition",
        area: Area::Network,
        does: "partitions the network into groups; a node in several groups is a bridge",
        fields: &[("groups", Shape::Groups)],
    },
    Kind {
        name: "one_way",
        area: Area::Network,
        does: "drops all traffic from one node to another",
        fields: &[("from", Shape::Node), ("to", Shape::Node)],
    },
    Kind { name: "heal", area: Area::Network, does: "restores all links", fields: &[] },
    Kind {
        name: "pause",
        area: Area::Process,
        does: "pauses a node for a while",
        fields: &[NODE, SPAN],
    },
    Kind {
        name: "aim",
        area: Area::Process,
        does: "takes a node down, pauses it or cuts it off for a while, as soon as it reaches a \
             coverage point; `sim run --coverage` names such points",
        fields: &[NODE, ("point", Shape::Word(marks::NAMES)), ("how", Shape::Word(BLOWS)), SPAN],
    },
    Kind {
        name: "clock",
        area: Area::Process,
        does: "offsets a wall clock by the given amount",
        fields: &[NODE, ("by", Shape::Jump)],
    },
    Kind {
        name: "clog",
        area: Area::Network,
        does: "holds back all traffic from one node to another, then delivers it in order",
        fields: &[("from", Shape::Node), ("to", Shape::Node), SPAN],
    },
    Kind {
        name: "cut_short",
        area: Area::Network,
        does: "truncates the next message from one node to another, and breaks the link",
        fields: &[("from", Shape::Node), ("to", Shape::Node)],
    },
    Kind {
        name: "slow_node",
        area: Area::Process,
        does: "slows a node down by the given factor for a while",
        fields: &[NODE, ("factor", Shape::Number), SPAN],
    },
    Kind {
        name: "drift",
        area: Area::Process,
        does: "makes a wall clock gain or lose the given milliseconds per 1,000 s",
        fields: &[NODE, ("by", Shape::Jump)],
    },
    Kind {
        name: "freeze_clock",
        area: Area::Process,
        does: "freezes a wall clock for a while",
        fields: &[NODE, SPAN],
    },
    Kind {
        name: "reshard",
        area: Area::Operator,
        does: "restarts a node with the given number of shards",
        fields: &[NODE, ("shards", Shape::Number)],
    },
    Kind {
        name: "bucket",
        area: Area::Operator,
        does: "asks a node to create the numbered bucket, which forces a layout change",
        fields: &[NODE, ("number", Shape::Number)],
    },
    Kind {
        name: "wipe",
        area: Area::Operator,
        does: "wipes a node's data directory and restarts it under the same name",
        fields: &[NODE],
    },
    Kind {
        name: "backup",
        area: Area::Operator,
        does: "backs up a node's data directory",
        fields: &[NODE],
    },
    Kind {
        name: "restore",
        area: Area::Operator,
        does: "restores a node's data directory from its backup",
        fields: &[NODE],
    },
    Kind {
        name: "restore_with_flag",
        area: Area::Operator,
        does: "restores a node's data directory from its backup, and starts it with --restored",
        fields: &[NODE],
    },
    Kind {
        name: "clone",
        area: Area::Operator,
        does: "runs a node from a copy of another node's directory, until the next fault",
        fields: &[NODE, ("of", Shape::Node)],
    },
    Kind {
        name: "join",
        area: Area::Operator,
        does: "a node starts with a seed and takes its share; a removed one returns as a new node",
        fields: &[NODE],
    },
    Kind {
        name: "remove",
        area: Area::Operator,
        does: "another member is asked to remove a node, living or dead",
        fields: &[NODE],
    },
    Kind {
        name: "replace",
        area: Area::Operator,
        does: "a node loses its disk and its identity, and an empty one of its name replaces it",
        fields: &[NODE],
    },
    Kind {
        name: "reload",
        area: Area::Operator,
        does: "a running node gets another memory budget and repair rate, until it restarts",
        fields: &[NODE, ("memory_mib", Shape::Number), ("sync_kib_per_s", Shape::Number)],
    },
    Kind {
        name: "set_replicas",
        area: Area::Operator,
        does: "a node is asked to change the replication factor, of its site if there are any",
        fields: &[NODE, ("replicas", Shape::Number)],
    },
    Kind {
        name: "cancel",
        area: Area::Operator,
        does: "a node is asked to cancel the running ring change",
        fields: &[NODE],
    },
    Kind {
        name: "force_remove",
        area: Area::Operator,
        does: "another member is asked to force a dead node out",
        fields: &[NODE],
    },
    Kind {
        name: "lose_site",
        area: Area::Operator,
        does: "every node of a node's site loses its disk and its identity, and stays down",
        fields: &[NODE],
    },
    Kind {
        name: "remove_site",
        area: Area::Operator,
        does: "a member of another site is asked to remove a node's site; by force, if it was lost",
        fields: &[NODE],
    },
    Kind {
        name: "rot",
        area: Area::Disk,
        does: "flips a bit on disk (anywhere, in a record, in a key's newest record or its header, \
             in a record of a sealed segment, or in the last commit group), or zeroes a sector \
             with such a record",
        fields: &[NODE, ("where", Shape::Word(ROTTING))],
    },
    Kind {
        name: "disk_error",
        area: Area::Disk,
        does: "fails the Nth disk operation from now; 1 is the next one",
        fields: &[NODE, ("call", Shape::Number)],
    },
    Kind {
        name: "die_at_name",
        area: Area::Disk,
        does: "takes a node down after the given number of file creations and name changes, or of \
             MANIFEST changes, and restarts it later; the cause is a crash, a power loss, or a \
             crash plus corruption of the log's tail",
        fields: &[
            NODE,
            ("of", Shape::Word(NAMES)),
            ("change", Shape::Number),
            ("how", Shape::Word(DEATHS)),
            ("back", Shape::Time),
        ],
    },
    Kind {
        name: "lost_write",
        area: Area::Disk,
        does: "loses the next write, although it is acknowledged and synced",
        fields: &[NODE],
    },
    Kind {
        name: "misdirected_write",
        area: Area::Disk,
        does: "sends the next write to the wrong offset, although it is acknowledged and synced",
        fields: &[NODE],
    },
    Kind {
        name: "lost_file",
        area: Area::Disk,
        does: "deletes an older log segment, provided that all its records also exist elsewhere",
        fields: &[NODE],
    },
    Kind {
        name: "disk_stays_full",
        area: Area::Disk,
        does: "leaves a disk only its reserve; joins must complete anyway",
        fields: &[NODE],
    },
    Kind {
        name: "disk_full",
        area: Area::Disk,
        does: "limits a disk's free space to the given bytes for a while",
        fields: &[NODE, ("room", Shape::Number), SPAN],
    },
    Kind {
        name: "slow_disk",
        area: Area::Disk,
        does: "delays every disk operation by up to the given time for a while",
        fields: &[NODE, ("up_to", Shape::Time), SPAN],
    },
    Kind {
        name: "stuck_disk",
        area: Area::Disk,
        does: "stalls all disk operations for a while",
        fields: &[NODE, SPAN],
    },
    Kind {
        name: "half_request",
        area: Area::Client,
        does: "a client sends half of its next request and disconnects",
        fields: &[("client", Shape::Client)],
    },
    Kind {
        name: "silence",
        area: Area::Client,
        does: "a client sends half of its next request and stalls until it disconnects",
        fields: &[("client", Shape::Client)],
    },
];

impl Kind {
    /// Looks up a fault by name.
    pub fn of(name: &str) -> Option<&'static Self> {
        CATALOGUE.iter().find(|kind| kind.name == name)
    }
}

impl Area {
    /// The category's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Process => "process",
            Self::Disk => "disk",
            Self::Operator => "operator",
            Self::Client => "client",
        }
    }
}

impl Fault {
    /// The fault's name in [`CATALOGUE`].
    pub fn word(&self) -> &'static str {
        self.parts().0
    }

    /// The fault's name in [`CATALOGUE`], and its parameters in catalogue order.
    pub fn parts(&self) -> (&'static str, Vec<Part>) {
        match self {
            Self::Start(place) => ("start", vec![Part::Node(*place)]),
            Self::Crash(place) => ("crash", vec![Part::Node(*place)]),
            Self::PowerLoss(places, unsynced) => {
                ("power_loss", vec![Part::Nodes(places.clone()), Part::Word(unsynced.name())])
            }
            Self::Partition(groups) => ("partition", vec![Part::Groups(groups.clone())]),
            Self::OneWay(from, to) => ("one_way", vec![Part::Node(*from), Part::Node(*to)]),
            Self::Heal => ("heal", Vec::new()),
            Self::Pause(place, us) => ("pause", vec![Part::Node(*place), Part::Time(*us)]),
            Self::Clock(place, ms) => ("clock", vec![Part::Node(*place), Part::Jump(*ms)]),
            Self::Link(from, to, LinkFault::Clog(us)) => {
                ("clog", vec![Part::Node(*from), Part::Node(*to), Part::Time(*us)])
            }
            Self::Link(from, to, LinkFault::CutShort) => {
                ("cut_short", vec![Part::Node(*from), Part::Node(*to)])
            }
            Self::Node(place, fault) => {
                let (name, rest) = fault.parts();
                (name, [Part::Node(*place)].into_iter().chain(rest).collect())
            }
            Self::Client(client, ClientFault::HalfRequest) => {
                ("half_request", vec![Part::Client(*client)])
            }
            Self::Client(client, ClientFault::Silence) => ("silence", vec![Part::Client(*client)]),
            Self::Disk(place, fault) => {
                let (name, rest) = fault.parts();
                (name, [Part::Node(*place)].into_iter().chain(rest).collect())
            }
        }
    }

    /// Builds a fault from its name and parameters; `None` if they do not match.
    pub fn of_parts(name: &str, parts: &[Part]) -> Option<Self> {
        Some(match (name, parts) {
            ("start", [Part::Node(place)]) => Self::Start(*place),
            ("crash", [Part::Node(place)]) => Self::Crash(*place),
            ("power_loss", [Part::Nodes(places), Part::Word(word)]) => {
                Self::PowerLoss(places.clone(), Unsynced::of(word)?)
            }
            ("partition", [Part::Groups(groups)]) => Self::Partition(groups.clone()),
            ("one_way", [Part::Node(from), Part::Node(to)]) => Self::OneWay(*from, *to),
            ("heal", []) => Self::Heal,
            ("pause", [Part::Node(place), Part::Time(us)]) => Self::Pause(*place, *us),
            ("clock", [Part::Node(place), Part::Jump(ms)]) => Self::Clock(*place, *ms),
            ("clog", [Part::Node(from), Part::Node(to), Part::Time(us)]) => {
                Self::Link(*from, *to, LinkFault::Clog(*us))
            }
            ("cut_short", [Part::Node(from), Part::Node(to)]) => {
                Self::Link(*from, *to, LinkFault::CutShort)
            }
            ("half_request", [Part::Client(client)]) => {
                Self::Client(*client, ClientFault::HalfRequest)
            }
            ("silence", [Part::Client(client)]) => Self::Client(*client, ClientFault::Silence),
            (name, [Part::Node(place), rest @ ..]) => match DiskFault::of_parts(name, rest) {
                Some(fault) => Self::Disk(*place, fault),
                None => Self::Node(*place, NodeFault::of_parts(name, rest)?),
            },
            (_, _) => return None,
        })
    }
}

impl DiskFault {
    fn parts(&self) -> (&'static str, Vec<Part>) {
        match *self {
            Self::Rot(target) => ("rot", vec![Part::Word(target.name())]),
            Self::Error(call) => ("disk_error", vec![Part::Number(call)]),
            Self::Death(Death { after, of, how, back_us }) => {
                let (of, how) = (Part::Word(of.name()), Part::Word(how.name()));
                ("die_at_name", vec![of, Part::Number(after), how, Part::Time(back_us)])
            }
            Self::BadWrite(BadWrite::Lost) => ("lost_write", Vec::new()),
            Self::BadWrite(BadWrite::Misdirected) => ("misdirected_write", Vec::new()),
            Self::LoseFile => ("lost_file", Vec::new()),
            Self::Full { room, span_us } => {
                ("disk_full", vec![Part::Number(room), Part::Time(span_us)])
            }
            Self::Slow { longest_us, span_us } => {
                ("slow_disk", vec![Part::Time(longest_us), Part::Time(span_us)])
            }
            Self::Stuck(span_us) => ("stuck_disk", vec![Part::Time(span_us)]),
        }
    }

    fn of_parts(name: &str, parts: &[Part]) -> Option<Self> {
        Some(match (name, parts) {
            ("rot", [Part::Word(word)]) => Self::Rot(RotTarget::of(word)?),
            ("disk_error", [Part::Number(call)]) => Self::Error(*call),
            (
                "die_at_name",
                [Part::Word(of), Part::Number(after), Part::Word(how), Part::Time(back_us)],
            ) => {
                let (of, how) = (DirectoryOps::of(of)?, CrashKind::of(how)?);
                Self::Death(Death { after: *after, of, how, back_us: *back_us })
            }
            ("lost_write", []) => Self::BadWrite(BadWrite::Lost),
            ("misdirected_write", []) => Self::BadWrite(BadWrite::Misdirected),
            ("lost_file", []) => Self::LoseFile,
            ("disk_full", [Part::Number(room), Part::Time(span_us)]) => {
                Self::Full { room: *room, span_us: *span_us }
            }
            ("slow_disk", [Part::Time(longest_us), Part::Time(span_us)]) => {
                Self::Slow { longest_us: *longest_us, span_us: *span_us }
            }
            ("stuck_disk", [Part::Time(span_us)]) => Self::Stuck(*span_us),
            (_, _) => return None,
        })
    }
}

impl NodeFault {
    fn parts(self) -> (&'static str, Vec<Part>) {
        match self {
            Self::Slow { factor, span_us } => {
                ("slow_node", vec![Part::Number(factor), Part::Time(span_us)])
            }
            Self::Drift(ppm) => ("drift", vec![Part::Jump(ppm)]),
            Self::Freeze(us) => ("freeze_clock", vec![Part::Time(us)]),
            Self::Reshard(shards) => ("reshard", vec![Part::Number(shards)]),
            Self::Bucket(number) => ("bucket", vec![Part::Number(number)]),
            Self::Wipe => ("wipe", Vec::new()),
            Self::Backup => ("backup", Vec::new()),
            Self::Restore => ("restore", Vec::new()),
            Self::Clone(of) => ("clone", vec![Part::Node(of)]),
            Self::Aim(aim) => ("aim", aim.parts()),
            Self::Stop => ("stop", Vec::new()),
            Self::FullMemory(span_us) => ("memory_full", vec![Part::Time(span_us)]),
            Self::Reload(memory, rate) => {
                ("reload", vec![Part::Number(memory), Part::Number(rate)])
            }
            Self::RestoreWithFlag => ("restore_with_flag", Vec::new()),
            Self::DiskStaysFull => ("disk_stays_full", Vec::new()),
            Self::MemoryStaysFull => ("memory_stays_full", Vec::new()),
            Self::Ring(step) => step.parts(),
        }
    }

    fn of_parts(name: &str, parts: &[Part]) -> Option<Self> {
        Some(match (name, parts) {
            ("slow_node", [Part::Number(factor), Part::Time(span_us)]) => {
                Self::Slow { factor: *factor, span_us: *span_us }
            }
            ("drift", [Part::Jump(ppm)]) => Self::Drift(*ppm),
            ("freeze_clock", [Part::Time(us)]) => Self::Freeze(*us),
            ("reshard", [Part::Number(shards)]) => Self::Reshard(*shards),
            ("bucket", [Part::Number(number)]) => Self::Bucket(*number),
            ("wipe", []) => Self::Wipe,
            ("backup", []) => Self::Backup,
            ("restore", []) => Self::Restore,
            ("clone", [Part::Node(of)]) => Self::Clone(*of),
            ("aim", parts) => Self::Aim(Aim::of_parts(parts)?),
            ("stop", []) => Self::Stop,
            ("memory_full", [Part::Time(span_us)]) => Self::FullMemory(*span_us),
            ("reload", [Part::Number(memory), Part::Number(rate)]) => Self::Reload(*memory, *rate),
            ("restore_with_flag", []) => Self::RestoreWithFlag,
            ("disk_stays_full", []) => Self::DiskStaysFull,
            ("memory_stays_full", []) => Self::MemoryStaysFull,
            (_, _) => Self::Ring(RingStep::of_parts(name, parts)?),
        })
    }
}

impl Unsynced {
    const ALL: [Self; 3] = [Self::Random, Self::None, Self::All];

    fn name(self) -> &'static str {
        match self {
            Self::Random => "random",
            Self::None => "none",
            Self::All => "all",
        }
    }

    fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|unsynced| unsynced.name() == name)
    }
}

impl DirectoryOps {
    const ALL: [Self; 2] = [Self::Any, Self::Manifest];

    fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Manifest => "manifest",
        }
    }

    fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|names| names.name() == name)
    }
}

impl CrashKind {
    const ALL: [Self; 3] = [Self::Crash, Self::PowerLoss, Self::Rot];

    fn name(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::PowerLoss => "power_loss",
            Self::Rot => "rot",
        }
    }

    fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|dying| dying.name() == name)
    }
}

impl RotTarget {
    const ALL: [Self; 7] = [
        Self::Anywhere,
        Self::Record,
        Self::Newest,
        Self::Header,
        Self::Sector,
        Self::Sealed,
        Self::Last,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Anywhere => "anywhere",
            Self::Record => "record",
            Self::Newest => "newest",
            Self::Header => "header",
            Self::Sector => "sector",
            Self::Sealed => "sealed",
            Self::Last => "last",
        }
    }

    fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|target| target.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_round_trips_through_its_fields() {
        for kind in CATALOGUE {
            let parts: Vec<Part> = kind.fields.iter().map(|(_, shape)| some(*shape)).collect();
            let fault = Fault::of_parts(kind.name, &parts);
            let fault = fault.unwrap_or_else(|| panic!("{} is in the catalogue", kind.name));
            assert_eq!(fault.parts(), (kind.name, parts));
        }
        assert_eq!(RotTarget::ALL.map(RotTarget::name), ROTTING);
        assert_eq!(CrashKind::ALL.map(CrashKind::name), DEATHS);
        assert_eq!(DirectoryOps::ALL.map(DirectoryOps::name), NAMES);
    }

    fn some(shape: Shape) -> Part {
        match shape {
            Shape::Node => Part::Node(1),
            Shape::Nodes => Part::Nodes(vec![0, 2]),
            Shape::Groups => Part::Groups(vec![vec![0], vec![1, 2]]),
            Shape::Time => Part::Time(5),
            Shape::Client => Part::Client(3),
            Shape::Jump => Part::Jump(-7),
            Shape::Number => Part::Number(9),
            Shape::Word(words) => Part::Word(words[0]),
        }
    }
}
