//! Prints what runs have checked, injected and excused.

use std::fmt::Write as _;

use peerage_sim::Account;
use serde_json::{Value, json};

/// Tables of invariants, faults and exemptions, for the summary of many seeds.
pub(super) fn tables(account: &Account) -> String {
    let mut rows = vec![format!("  {:>8} {:>8}  invariants", "checked", "skipped")];
    let mut groups: Vec<(_, Vec<&str>)> = Vec::new();
    for (&id, checks) in &account.invariants {
        match groups.iter_mut().find(|(other, _)| *other == checks) {
            Some((_, ids)) => ids.push(id),
            None => groups.push((checks, vec![id])),
        }
    }
    rows.extend(
        groups
            .iter()
            .map(|(it, ids)| format!("  {:8} {:8}  {}", it.checked, it.skipped, ids.join(" "))),
    );
    if !account.faults.is_empty() {
        rows.push(format!("\n  {:>8} {:>8} {:>8}  fault", "planned", "injected", "in runs"));
    }
    rows.extend(
        account.faults.iter().map(|(name, it)| {
            format!("  {:8} {:8} {:8}  {name}", it.planned, it.injected, it.runs)
        }),
    );
    if !account.verdicts.is_empty() {
        rows.push(format!("\n  {:>8}  verdict", "times"));
    }
    rows.extend(account.verdicts.iter().map(|(verdict, count)| format!("  {count:8}  {verdict}")));
    if !account.exemptions.is_empty() {
        rows.push(format!("\n  {:>8}  exemption", "in runs"));
    }
    rows.extend(account.exemptions.iter().map(|(reason, runs)| {
        let label = if account.losses.contains(reason) { "LOST: " } else { "" };
        format!("  {runs:8}  {label}{reason}")
    }));
    format!("\n{}\n{}{}", rows.join("\n"), warnings(account), missed_faults(account))
}

/// What one run has left out; empty if it has left out nothing.
pub(super) fn gaps(account: &Account) -> String {
    let mut text = warnings(account) + &missed_faults(account);
    let skipped = account.skipped_subjects();
    if !skipped.is_empty() {
        writeln!(text, "  not checked: {}", skipped.join("; "))
            .expect("writing to a String cannot fail");
    }
    text
}

fn warnings(account: &Account) -> String {
    account.shown_warnings().iter().flat_map(|line| ["  ", line, "\n"]).collect()
}

fn missed_faults(account: &Account) -> String {
    let missed: Vec<_> =
        account.missed_faults().map(|(name, count)| format!("{name} {count}")).collect();
    if missed.is_empty() {
        return String::new();
    }
    format!("  scripted faults that were not injected: {}\n", missed.join(", "))
}

pub(super) fn json(account: &Account) -> Value {
    json!({
        "invariants": account.invariants,
        "faults": account.faults,
        "exemptions": account.exemptions,
        "losses": account.losses,
        "verdicts": account.verdicts,
        "warnings": account.warnings.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}
