//! Rejects commands and flags that are planned but not implemented, and names an alternative.
//! Silently ignoring such a flag would mislead the user.

use std::ffi::OsString;

use super::failure::Failure;

/// Planned commands.
const COMMANDS: [(&str, &str); 6] = [
    ("top", "will show the cluster live; use `peerage status` until then"),
    ("check", "will test a live cluster for what it claims"),
    ("fault", "will inject faults; `peerage dev` has kill, partition and heal at its prompt"),
    ("audit", "will show and verify the audit log"),
    ("certs", "will make certificates for TLS; use a tunnel between machines until then"),
    ("man", "will write a manual page; `peerage help COMMAND` shows the same text"),
];

/// Planned flags of `serve` and `dev`.
const FLAGS: [(&str, &str); 1] =
    [("--http-port", "will serve HTTP, the console and metrics on a third port")];

/// The error for a command line that uses a planned command or flag, if it does.
pub(crate) fn refusal(args: &[OsString]) -> Option<Failure> {
    let mut words = args.iter().skip(1).map(|word| word.to_string_lossy());
    let command = words.next()?;
    if let Some((name, what)) = COMMANDS.iter().find(|(name, _)| *name == command) {
        return Some(refuse(&format!("`peerage {name}`"), what));
    }
    if command != "serve" && command != "dev" {
        return None;
    }
    words.take_while(|word| word != "--").find_map(|word| {
        let flag = word.split('=').next().unwrap_or_default();
        let (name, what) = FLAGS.iter().find(|(name, _)| *name == flag)?;
        Some(refuse(name, what))
    })
}

fn refuse(name: &str, what: &str) -> Failure {
    Failure::Usage(format!("{name} is not in this version: it {what}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, expected: Option<&str>) {
        let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let refusal = refusal(&args);
        let text = refusal.as_ref().map(ToString::to_string);
        assert_eq!(text.as_deref().and_then(|text| text.split(':').next()), expected, "{line}");
        assert!(refusal.is_none_or(|failure| failure.code() == 2));
    }

    #[test]
    fn what_comes_later_is_refused_by_its_name() {
        check("peerage serve --port 1 --http-port=2", Some("--http-port is not in this version"));
        check("peerage dev --http-port 8379", Some("--http-port is not in this version"));
        check("peerage top k", Some("`peerage top` is not in this version"));
    }

    #[test]
    fn what_exists_is_not_refused() {
        for line in [
            "peerage",
            "peerage serve --port 6379",
            "peerage get --http-port",
            "peerage set sim --http-port",
            "peerage serve -- --http-port",
        ] {
            check(line, None);
        }
    }
}
