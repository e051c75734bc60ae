//! Rejects commands that are planned but not implemented, and names an alternative.

use std::ffi::OsString;

use super::failure::Failure;

/// Planned commands.
const COMMANDS: [(&str, &str); 3] = [
    ("check", "will test a live cluster for what it claims"),
    ("fault", "will inject faults; `peerage dev` has kill, partition and heal at its prompt"),
    ("audit", "will show and verify the audit log"),
];

/// The error for a command line that uses a planned command, if it does.
pub(crate) fn refusal(args: &[OsString]) -> Option<Failure> {
    let command = args.get(1)?;
    let (name, what) = COMMANDS.iter().find(|(name, _)| command == name)?;
    Some(Failure::Usage(format!("`peerage {name}` is not in this version: it {what}.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal_of(line: &str) -> Option<Failure> {
        refusal(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn only_unsupported_commands_are_refused_by_name() {
        let failure = refusal_of("peerage audit k").unwrap();
        assert_eq!(failure.code(), 2);
        assert!(failure.to_string().starts_with("`peerage audit` is not in this version"));
        for line in ["peerage", "peerage serve --port 6379", "peerage get top"] {
            assert!(refusal_of(line).is_none(), "{line}");
        }
    }
}
