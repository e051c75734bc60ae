//! Removes credentials from messages that repeat what the user gave.
//!
//! A URL or a private key can be given by mistake to any argument, variable or setting. So every
//! `Failure` and every error of the argument parser passes through [`redact`].

/// What stands in the place of a credential.
pub(crate) const REDACTED: &str = "(redacted)";
/// A parameter of a URL is a credential if its name ends with one of these.
const PARAMETERS: [&str; 5] = ["password", "pass", "token", "secret", "signature"];
/// How the labels before and after a private key end in PEM.
const KEY_LABEL: &str = "PRIVATE KEY-----";

/// The text without private keys, and without the logins and secret parameters of URLs.
pub(crate) fn redact(text: &str) -> String {
    let mut text = text.to_owned();
    if let Some(start) = text.find(KEY_LABEL).map(|at| at + KEY_LABEL.len()) {
        let end = text.rfind("-----END").filter(|&end| end >= start).unwrap_or(text.len());
        text.replace_range(start..end, REDACTED);
    }
    text.split_inclusive('\n').map(redact_line).collect()
}

/// An address without a login that precedes it, as in `user:password@host`.
pub(crate) fn redact_address(text: &str) -> String {
    text.rsplit_once('@').map_or_else(|| redact(text), |(_, host)| format!("{REDACTED}@{host}"))
}

fn redact_line(line: &str) -> String {
    let mut parts = line.split("://");
    let mut redacted = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        redacted.push_str("://");
        let login_bytes = login_bytes(rest);
        if login_bytes > 0 {
            redacted.push_str(REDACTED);
        }
        redacted.push_str(&redact_parameters(&rest[login_bytes..]));
    }
    redacted
}

/// The length of the login in the text after `://`. People do not encode their passwords, so one
/// may contain any character, and a list of addresses may have been split inside it.
fn login_bytes(rest: &str) -> usize {
    let word = first_word(rest);
    let authority = word.split(['/', '?']).next().unwrap_or_default();
    let after_host = authority.rsplit(']').next().unwrap_or_default();
    // A sentence may go on after the port.
    let port = after_host.trim_end_matches([':', ';', ',', '.', ')']).split_once(':');
    let is_password =
        port.is_some_and(|(host, port)| host.is_empty() || port.parse::<u16>().is_err());
    // The manual writes URLs with placeholders, such as `[[USER]:PASSWORD@]HOST[:PORT]`.
    if authority.starts_with('[') || authority.starts_with("HOST") {
        0
    } else if is_password {
        rest.rfind('@').unwrap_or(word.len())
    } else {
        word.rfind('@').unwrap_or(0)
    }
}

fn redact_parameters(rest: &str) -> String {
    let (url, after) = rest.split_at(first_word(rest).len());
    let parameters = url.split_inclusive(['?', '&']).map(|parameter| {
        let is_secret = |name: &str| PARAMETERS.iter().any(|it| name.to_lowercase().ends_with(it));
        match parameter.split_once('=').filter(|(name, _)| is_secret(name)) {
            Some((name, value)) if value.ends_with('&') => format!("{name}={REDACTED}&"),
            Some((name, _)) => format!("{name}={REDACTED}"),
            None => parameter.to_owned(),
        }
    });
    parameters.chain([after.to_owned()]).collect()
}

/// The text up to the first space, without a closing quote.
fn first_word(text: &str) -> &str {
    let word = text.split(char::is_whitespace).next().unwrap_or_default();
    let quoted = word.trim_end_matches([':', ';', ',', '.']);
    quoted.strip_suffix(['\'', '"', '`']).unwrap_or(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_removed_whatever_it_contains() {
        for login in
            [":hunter2", "ada:hunter2", "hunter2", ":a@hunter2", "a:b/hunter2", ":a hunter2"]
        {
            let text = format!("cannot read 'redis://{login}@db:6379/0': no such file");
            assert_eq!(redact(&text), "cannot read 'redis://(redacted)@db:6379/0': no such file");
        }
        for (text, expected) in [
            ("value 'redis://:hunter2' is", "value 'redis://(redacted)' is"),
            ("redis://db?password=hunter2&db=1 is", "redis://db?password=(redacted)&db=1 is"),
            ("s3://a:b@c or s3://d:e@f", "s3://(redacted)@c or s3://(redacted)@f"),
            ("EC PRIVATE KEY-----\nMHc\n-----END EC", "EC PRIVATE KEY-----(redacted)-----END EC"),
        ] {
            assert_eq!(redact(text), expected);
        }
    }

    #[test]
    fn other_text_is_unchanged() {
        for text in [
            "no key user:ada@example.com\n",
            "cannot read redis://db:6379: ask ada@example.com",
            "see 'http://[::1]:8379/v1/kv?level=all', or rediss://; then",
            "redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or kvdb://HOST[:PORT]",
        ] {
            assert_eq!(redact(text), text);
        }
    }
}
