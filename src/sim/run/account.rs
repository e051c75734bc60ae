//! Decides at the end of a run which invariants it should have checked, and which it did check.

use crate::trace::account::{Account, Checks};
use crate::trace::excuses::Harm;
use crate::world::World;

/// Closes the account of a run.
#[expect(clippy::too_many_lines, reason = "it is one table")]
pub(crate) fn close(world: &mut World) -> Account {
    let (env, truth) = (&mut world.env, &world.truth);
    let mut books = std::mem::take(&mut env.books);
    let Account { excuses, exemptions, losses, .. } = &mut books.account;
    excuses.extend(&truth.history.excuses);
    for (reason, ..) in excuses.iter() {
        exemptions.insert(reason.text, 1);
        losses.extend((reason.harm == Harm::Loss).then_some(reason.text));
    }
    let (options, tally) = (&env.options, env.tally);
    let has_requests = options.clients > 0 || world.scenario.operations() > 0;
    let is_causal = !env.has_primary();
    // These run at every event of their kind, so the events show that they ran.
    for (ids, has_run) in [
        ("D3 D4 O1 P1 P2 W1 W2 W3 W4 W5", env.bootstrapped_us > 0),
        ("A1 D2 D5 E1 E2 E3 E4 O2 Q1 T2", tally.ok > 0),
        ("S1", tally.session_reads > 0),
        ("Q2", truth.history.quorum_writes().next().is_some()),
        ("I1", books.account.faults.get("clone").is_some_and(|it| it.injected > 0)),
    ] {
        if has_run {
            books.check(ids);
        }
    }
    for (ids, is_drawn) in [
        ("B1 C1 C4 D3 D4 O1 P1 P2 R2 V1 W1 W2 W3 W4 W5", true),
        ("A1 D1 D2 D5 H1 Q1 T1 T2", has_requests && is_causal),
        ("O2", has_requests && options.attempts > 1),
        ("E1 E2 E3 E4", truth.history.has_ttls()),
        ("S1", options.sessions && is_causal),
        ("Q2", truth.ring.has_changed() && is_causal && !options.is_rehearsal),
        ("R1", truth.ring.has_changed()),
        ("R3", !world.operator.kept_full.is_empty()),
        ("R4", books.checked.contains("R4")),
        ("I1", books.checked.contains("I1")),
        ("L1 L2 L3", options.conditional > 0 || !truth.ordered.keys.is_empty()),
        ("M1 M2 M3 M4 M5 M6 M7 M8 M9", options.transactions > 0),
        (
            "G1 G2",
            [options.transactions, options.racers, options.spanning, options.commands] != [0; 4],
        ),
        ("C2 C3", books.checked.contains("C2")),
        ("G3", books.checked.contains("G3")),
        ("W7", options.corruption),
        ("W8", options.lax_durability),
        ("N1 N2", options.pipelines > 0),
        ("F1 F2 F3", options.search),
        ("K1", options.racers > 0),
        ("SP1 SP2", options.spanning > 0),
        ("SP3", books.checked.contains("SP3")),
        ("SP4", truth.ordered.has_seen_intents),
        ("SP5", options.spanning > 0 && is_causal),
        ("SP7", books.checked.contains("SP7")),
        ("SP9", books.checked.contains("SP9")),
        ("SS1 SS2", options.strict.clients > 0),
        ("CT1", options.commands > 0),
        ("X1 X2 X4", options.mergers > 0 && is_causal),
        ("X3", books.checked.contains("X3")),
        ("HC1 HC2", options.health_checks),
        ("Y1", options.cachers > 0),
        ("D6", options.chain_writers > 0 && is_causal),
        ("Z1 Z2", options.converters > 0),
        ("FR1", books.checked.contains("FR1")),
        ("CF1 CF2", options.consumers > 0),
        ("U1 U2 U3 U5", options.subscribers > 0),
        ("U4", options.trackers > 0),
        ("OL1 OL2", books.checked.contains("OL1")),
        ("V2", options.probers > 0),
        ("V3", !truth.sites.is_empty() && !options.is_rehearsal),
        ("V6", options.final_split && is_causal),
        ("V4", books.checked.contains("V4")),
        ("V5", options.probers > 0 && options.sickness_every_us > 0 && truth.sites.is_empty()),
    ] {
        for id in ids.split(' ').filter(|_| is_drawn) {
            let checked = u64::from(books.checked.contains(id) && !books.skipped.contains(id));
            books.account.invariants.insert(id, Checks { checked, skipped: 1 - checked });
        }
    }
    books.account
}
