//! Authentication and authorization: a node's access tokens, their roles, and per-connection state.
//!
//! A token is 256 random bits encoded as text. Nodes store only its SHA-256, so a leaked tokens
//! file grants no access. A slow password hash would add nothing, because 256 bits cannot be
//! guessed.

pub mod scope;
pub(super) mod session;

use std::fmt;
use std::sync::Arc;

use hex::FromHex;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::hash::{constant_time_eq, digest};
use crate::limits::{AUTH_FAILURES_MAX, AUTH_FAILURES_MS};
use scope::AccessScope;

/// Bytes of randomness in a token.
pub const TOKEN_BYTES: usize = 32;
/// The permissions of a token. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Read keys, and query node and cluster status.
    Read,
    /// Also write and delete keys.
    Write,
    /// Also create and change buckets.
    Admin,
}

/// One entry of the tokens file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// SHA-256 of the token.
    pub digest: [u8; 32],
    /// The token's role.
    pub role: Role,
    /// The token's name, which Redis clients send as the user name.
    pub name: String,
}

/// The tokens that a node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tokens(Vec<Arc<User>>);

/// A token with its scope; `None` = only its role limits it.
#[derive(Debug, PartialEq, Eq)]
struct User {
    grant: Grant,
    scope: Option<Arc<AccessScope>>,
}

/// A malformed line in a tokens file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "line {line}: {what}; each line must be SHA256 ROLE NAME, as written by `peerage token create`"
)]
pub struct BadTokens {
    /// The line number, starting at 1.
    pub line: usize,
    /// The problem with the line.
    pub what: &'static str,
}

/// An authentication or authorization failure. Nothing was applied.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Denial {
    /// The client has not authenticated.
    #[error("Authentication required: send AUTH with a valid token first")]
    NotAuthenticated,
    /// The token is unknown, or does not belong to the named user.
    #[error("the token is not valid for this cluster or this user")]
    WrongToken,
    /// The client's address is locked out after too many wrong tokens.
    #[error(
        "too many failed AUTH attempts from this address; every AUTH is refused for \
         {retry_after_ms} ms"
    )]
    TooManyFailures {
        /// Remaining lockout, in milliseconds.
        retry_after_ms: u64,
    },
    /// The token's role is insufficient.
    #[error("the token `{name}` has the {role} role, but this command requires the {needed} role")]
    NotPermitted {
        /// The name of the token.
        name: String,
        /// The token's role.
        role: Role,
        /// The minimum role required.
        needed: Role,
    },
    /// Authentication is disabled on this node.
    #[error("this node does not use authentication (it was started without --tokens-file)")]
    NoTokens,
}

/// The authentication state of one connection.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// `None` if authentication is disabled.
    tokens: Option<Arc<Tokens>>,
    granted: Option<Arc<User>>,
    /// The digests of the tokens that have failed since the shell last collected them.
    wrong_tokens: Vec<[u8; 32]>,
    /// Remaining lockout of the client's address, if any.
    denied_ms: Option<u64>,
}

/// What a reload of the tokens has taken from a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessChange {
    /// Nothing.
    None,
    /// Its token has a lower role or another scope.
    Restricted,
    /// Its token is gone.
    Revoked,
}

impl Role {
    /// Every role, least privileged first.
    pub const ALL: [Self; 3] = [Self::Read, Self::Write, Self::Admin];

    /// The role's name in files and replies.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }

    /// Parses a role name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.name() == name)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Denial {
    /// The stable code of this denial.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotAuthenticated => "not_authenticated",
            Self::WrongToken => "wrong_token",
            Self::TooManyFailures { .. } => "too_many_failures",
            Self::NotPermitted { .. } => "not_permitted",
            Self::NoTokens => "no_tokens",
        }
    }
}

impl Grant {
    /// Creates the entry for a plaintext token.
    pub fn of(token: &str, role: Role, name: &str) -> Self {
        Self { digest: digest(token.as_bytes()), role, name: name.to_owned() }
    }

    /// Formats the entry as a line of the tokens file, without the newline.
    pub fn line(&self) -> String {
        format!("{} {} {}", hex::encode(self.digest), self.role, self.name)
    }
}

impl User {
    fn parse(line: &str) -> Result<Self, &'static str> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let &[digits, role, name, ref scope @ ..] = words.as_slice() else {
            return Err("expected three fields");
        };
        let digest = FromHex::from_hex(digits).ok();
        let digest = digest.ok_or("the first field is not 64 hexadecimal digits")?;
        let role = Role::parse(role).ok_or("the second field is not read, write or admin")?;
        if !is_name(name) {
            return Err("the name is not 1 to 64 visible ASCII characters");
        }
        let scope = AccessScope::parse(scope)?.map(Arc::new);
        Ok(Self { grant: Grant { digest, role, name: name.to_owned() }, scope })
    }
}

/// Whether a token may have this name.
pub fn is_name(name: &str) -> bool {
    (1..=64).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
}

impl Tokens {
    /// Parses a tokens file: one token per line, ignoring blank lines and lines that start with
    /// `#`.
    pub fn parse(text: &str) -> Result<Self, BadTokens> {
        let (tokens, first_bad) = Self::parse_valid_lines(text);
        first_bad.map_or(Ok(tokens), Err)
    }

    /// The tokens of the valid lines, and the first line that is not valid. Such a line grants
    /// nothing.
    pub fn parse_valid_lines(text: &str) -> (Self, Option<BadTokens>) {
        let (mut users, mut first_bad) = (Vec::new(), None);
        let lines = (1..).zip(text.lines().map(str::trim));
        for (line, text) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            match User::parse(text) {
                Ok(user) => users.push(Arc::new(user)),
                Err(what) => first_bad = first_bad.or(Some(BadTokens { line, what })),
            }
        }
        (Self(users), first_bad)
    }

    /// Whether there are no tokens, so that no client can authenticate.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The grants, in the order of the file.
    pub fn grants(&self) -> impl Iterator<Item = &Grant> {
        self.0.iter().map(|user| &user.grant)
    }

    /// Looks a token up in constant time: every entry is compared, so timing reveals no near match.
    fn find(&self, token: &[u8]) -> Option<&Arc<User>> {
        let presented = digest(token);
        let mut found = None;
        for user in &self.0 {
            if constant_time_eq(&presented, &user.grant.digest) {
                found = Some(user);
            }
        }
        found
    }

    /// The scope of each grant, in the same order.
    pub fn scopes(&self) -> impl Iterator<Item = Option<&AccessScope>> {
        self.0.iter().map(|user| user.scope.as_deref())
    }
}

impl Access {
    /// The state of a new connection. `None` disables authentication.
    pub fn new(tokens: Option<Arc<Tokens>>) -> Self {
        Self { tokens, ..Self::default() }
    }

    /// Whether the client is authenticated, or need not be. Until then, tighter limits apply.
    pub fn is_authenticated(&self) -> bool {
        self.tokens.is_none() || self.granted.is_some()
    }

    /// Fails unless the client has at least the role `needed`.
    pub fn require(&self, needed: Role) -> Result<(), Denial> {
        if self.tokens.is_none() {
            return Ok(());
        }
        let grant = self.grant().ok_or(Denial::NotAuthenticated)?;
        if grant.role < needed {
            let (name, role) = (grant.name.clone(), grant.role);
            return Err(Denial::NotPermitted { name, role, needed });
        }
        Ok(())
    }

    /// Authenticates with a token and an optional user name, which must be the token's name or
    /// `default` (sent by Redis clients that have none). A wrong token revokes any earlier grant.
    pub fn authenticate(&mut self, user: Option<&[u8]>, token: &[u8]) -> Result<Role, Denial> {
        let tokens = self.tokens.as_ref().ok_or(Denial::NoTokens)?;
        // The shell counts failures per address, but only between turns, so count them here too.
        let many = (self.failures() >= AUTH_FAILURES_MAX).then_some(AUTH_FAILURES_MS);
        if let Some(retry_after_ms) = self.denied_ms.or(many) {
            return Err(Denial::TooManyFailures { retry_after_ms });
        }
        let is_user = |found: &&Arc<User>| {
            user.is_none_or(|user| user == b"default" || user == found.grant.name.as_bytes())
        };
        self.granted = tokens.find(token).filter(is_user).cloned();
        let Some(grant) = self.grant() else {
            self.wrong_tokens.push(digest(token));
            return Err(Denial::WrongToken);
        };
        Ok(grant.role)
    }

    /// The token that the client has shown; `None` also if authentication is disabled.
    pub(crate) fn grant(&self) -> Option<&Grant> {
        self.granted.as_ref().map(|user| &user.grant)
    }

    /// Whether the client may reach only some keys of its buckets.
    pub(crate) fn has_prefixes(&self) -> bool {
        self.scope().is_some_and(|scope| scope.has_prefixes())
    }

    /// Drops the authentication, as RESET does.
    pub fn forget(&mut self) {
        self.granted = None;
    }

    /// Returns and resets the number of failed attempts.
    pub fn take_failures(&mut self) -> u32 {
        let count = self.failures();
        self.wrong_tokens.clear();
        count
    }

    fn failures(&self) -> u32 {
        u32::try_from(self.wrong_tokens.len()).unwrap_or(u32::MAX)
    }

    /// Locks out authentication for this many milliseconds; `None` lifts the lockout.
    pub fn deny_for(&mut self, denied_ms: Option<u64>) {
        self.denied_ms = denied_ms;
    }
}

impl Access {
    /// Switches to reloaded tokens. The client gets the role and scope that its token has there,
    /// and is no longer authenticated if the token is gone.
    #[inline]
    pub fn use_tokens(&mut self, tokens: &Arc<Tokens>) -> AccessChange {
        if self.tokens.as_ref().is_some_and(|known| Arc::ptr_eq(known, tokens)) {
            return AccessChange::None;
        }
        self.tokens = Some(Arc::clone(tokens));
        let Some(old) = self.granted.take() else { return AccessChange::None };
        self.granted = tokens.0.iter().rfind(|it| it.grant.digest == old.grant.digest).cloned();
        match &self.granted {
            None => AccessChange::Revoked,
            Some(new) if new.grant.role >= old.grant.role && new.scope == old.scope => {
                AccessChange::None
            }
            Some(_) => AccessChange::Restricted,
        }
    }

    /// Like [`Access::take_failures`], but returns the digests of the tokens, if there are any.
    #[inline]
    pub fn take_wrong_tokens(&mut self) -> Option<Vec<[u8; 32]>> {
        (!self.wrong_tokens.is_empty()).then(|| std::mem::take(&mut self.wrong_tokens))
    }

    /// The scope of the client's token, if it is limited.
    #[inline]
    pub fn scope(&self) -> Option<&Arc<AccessScope>> {
        self.granted.as_ref()?.scope.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "a token that nobody guesses";

    fn tokens() -> Tokens {
        let reader = Grant::of("another", Role::Read, "reader").line();
        let writer = Grant::of(TOKEN, Role::Write, "app").line();
        Tokens::parse(&format!("# tokens\n\n{reader}\n  {writer}\n")).unwrap()
    }

    fn access() -> Access {
        Access::new(Some(Arc::new(tokens())))
    }

    #[test]
    fn a_file_gives_back_what_was_written_and_names_the_line_that_is_wrong() {
        let grants: Vec<Grant> = tokens().grants().cloned().collect();
        assert_eq!(grants[1], Grant::of(TOKEN, Role::Write, "app"));
        let hex = "0".repeat(64);
        for (text, what) in [
            (format!("{hex} write"), "three fields"),
            (format!("\n{} write a", &hex[1..]), "64 hexadecimal"),
            (format!("{} write a", "g".repeat(64)), "64 hexadecimal"),
            (format!("{hex} owner a"), "read, write or admin"),
            (format!("{hex} read {}", "n".repeat(65)), "64 visible"),
        ] {
            let error = Tokens::parse(&text).unwrap_err();
            assert!(error.what.contains(what), "{text}: {error}");
            assert_eq!(error.line, if text.starts_with('\n') { 2 } else { 1 });
        }
    }

    #[test]
    fn a_reload_tells_what_a_client_has_lost_and_a_bad_line_grants_nothing() {
        let line = |role| Grant::of(TOKEN, role, "app").line();
        for (text, change) in [
            (format!("nonsense\n{}", line(Role::Write)), AccessChange::None),
            (line(Role::Admin), AccessChange::None),
            (line(Role::Read), AccessChange::Restricted),
            (line(Role::Write) + " prefix=a", AccessChange::Restricted),
            (line(Role::Write) + " prefx=a", AccessChange::Revoked),
            (String::new(), AccessChange::Revoked),
        ] {
            let mut access = access();
            access.authenticate(None, TOKEN.as_bytes()).unwrap();
            let tokens = Arc::new(Tokens::parse_valid_lines(&text).0);
            assert_eq!(access.use_tokens(&tokens), change, "{text}");
            assert_eq!(access.is_authenticated(), change != AccessChange::Revoked);
            assert_eq!(access.use_tokens(&tokens), AccessChange::None);
        }
    }

    #[test]
    fn without_tokens_everybody_may_do_everything() {
        let mut access = Access::default();
        assert!(access.is_authenticated());
        assert_eq!(access.require(Role::Admin), Ok(()));
        assert_eq!(access.authenticate(None, b"x"), Err(Denial::NoTokens));
        assert_eq!(access.take_failures(), 0);
    }

    #[test]
    fn a_token_lets_in_as_far_as_its_role_and_a_wrong_one_out_again() {
        let mut access = access();
        assert!(!access.is_authenticated());
        assert_eq!(access.require(Role::Read), Err(Denial::NotAuthenticated));
        assert_eq!(access.authenticate(None, b"another"), Ok(Role::Read));
        assert_eq!(access.require(Role::Read), Ok(()));
        let denial = access.require(Role::Write).unwrap_err();
        assert!(denial.to_string().contains("`reader` has the read role"), "{denial}");
        assert_eq!(access.authenticate(None, TOKEN.as_bytes()), Ok(Role::Write));
        assert_eq!(access.require(Role::Write), Ok(()));
        assert_eq!(access.authenticate(None, b"wrong"), Err(Denial::WrongToken));
        assert!(!access.is_authenticated());
        assert_eq!((access.take_failures(), access.take_failures()), (1, 0));
        assert_eq!(access.authenticate(None, TOKEN.as_bytes()), Ok(Role::Write));
        access.forget();
        assert_eq!(access.require(Role::Read), Err(Denial::NotAuthenticated));
    }

    #[test]
    fn a_user_is_the_name_of_the_token_or_default() {
        let mut access = access();
        let token = TOKEN.as_bytes();
        assert_eq!(access.authenticate(Some(b"default"), token), Ok(Role::Write));
        assert_eq!(access.authenticate(Some(b"app"), token), Ok(Role::Write));
        assert_eq!(access.authenticate(Some(b"reader"), token), Err(Denial::WrongToken));
    }

    #[test]
    fn the_sixth_wrong_token_in_one_breath_is_not_looked_at() {
        let mut access = access();
        for _ in 0..AUTH_FAILURES_MAX {
            assert_eq!(access.authenticate(None, b"wrong"), Err(Denial::WrongToken));
        }
        let denial = access.authenticate(None, TOKEN.as_bytes()).unwrap_err();
        assert_eq!(denial.code(), "too_many_failures");
        assert_eq!(access.take_failures(), AUTH_FAILURES_MAX);
    }

    #[test]
    fn whoever_must_wait_is_refused_with_the_right_token_too() {
        let mut access = access();
        access.deny_for(Some(7));
        let denial = Denial::TooManyFailures { retry_after_ms: 7 };
        assert_eq!(access.authenticate(None, TOKEN.as_bytes()), Err(denial));
        assert_eq!(access.take_failures(), 0);
        access.deny_for(None);
        assert_eq!(access.authenticate(None, TOKEN.as_bytes()), Ok(Role::Write));
    }
}
