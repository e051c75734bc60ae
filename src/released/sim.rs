//! The deterministic simulator, in which time, network, disks and crashes all derive from one seed.
//!
//! The documentation of [`peerage_sim`] has an example and the rules.

pub use peerage_sim::{
    Action, Answered, Area, BadWrite, CATALOGUE, ClientFault, Conditional, Context, Copy,
    CrashKind, Damage, Death, DirectoryOps, DiskFault, DiskFaults, EventId, Expectation, Facts,
    Fault, Forgery, Kind, Lane, LinkFault, LogOptions, MARK_EVENTS, Network, NetworkFaults,
    NodeFault, ONLY_IF, Operation, Options, Outcome, Parcel, ParseError, Part, Place, Progress,
    Request, RingStep, RotTarget, SECTOR_BYTES, Scenario, Shape, Shrunk, SimDisk, Step, Tally,
    Told, Trace, TraceEvent, Unsynced, Verb, World, WriteTarget, run, shrink,
};
#[doc(hidden)]
pub use peerage_sim::{Astray, Complaint, Dying, Instead, Names, Rotting};

/// Tests your own application against a simulated Peerage cluster, with fault injection.
pub mod application {
    pub use peerage_sim::application::{
        Answer, Application, Draws, End, Next, Question, Trial, first_failure, try_once,
    };
}

/// Oracles: invariant checkers that use the simulator's global view, which no node has.
pub mod oracle {
    #[doc(hidden)]
    pub use peerage_sim::oracle::Walk;
    pub use peerage_sim::oracle::{
        Claim, Fate, History, Mint, Reader, Scan, Seen, Violation, Witnessed, WriteId,
    };
}

/// Reports of a run: a text timeline, an HTML page with a space-time diagram, JSON, and a
/// `ShiViz` log.
pub mod report {
    pub use peerage_sim::report::{
        Cut, FORMAT, Gap, Lane, LaneKind, Past, Row, RowKind, Story, Tone, VERSION, Version,
        VersionState, html, json, shiviz, story, timeline,
    };
}

/// Mutation testing for the simulator: how many random seeds detect a planted bug.
pub mod strength {
    pub use peerage_sim::strength::{ASSERTION, Measured, measure, mix, try_seed};
}
