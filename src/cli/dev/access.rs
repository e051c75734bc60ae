//! How the prompt reaches nodes that require tokens or TLS.
//!
//! The nodes get one token besides those of the file. It is random, has the role `admin`, and is
//! never stored.

use std::path::PathBuf;

use peerage_client::{Client, Tls};
use peerage_core::api::{Grant, Role, Tokens};
use peerage_core::config::Config;
use peerage_server::Extras;

use super::command_line::Variables;
use crate::cli::credentials::token;
use crate::cli::failure::Failure;

pub(super) struct Access {
    /// The tokens file, and the token of the prompt.
    tokens: Option<(PathBuf, String)>,
    /// The CA file, and what it holds.
    tls: Option<(PathBuf, Tls)>,
}

impl Access {
    pub(super) fn new(config: &Config, extras: &Extras) -> Result<Self, Failure> {
        let trust = |file: PathBuf| match Tls::from_ca_file(&file) {
            Ok(tls) => Ok((file, tls)),
            Err(error) => Err(Failure::Usage(format!("cannot use {}: {error}", file.display()))),
        };
        Ok(Self {
            tokens: config.tokens_file.clone().zip(Some(token::generate()?)),
            tls: extras.tls.ca_file.clone().map(trust).transpose()?,
        })
    }

    pub(super) fn has_tokens(&self) -> bool {
        self.tokens.is_some()
    }

    /// Reads the tokens that the nodes accept.
    pub(super) fn tokens(&self) -> Result<Option<Tokens>, Failure> {
        let Some((file, own)) = &self.tokens else { return Ok(None) };
        token::read_with(file, Some(&Grant::of(own, Role::Admin, "dev-prompt"))).map(Some)
    }

    pub(super) fn client(&self, addrs: &[String]) -> Client {
        let client = Client::new(addrs);
        let client = self.tokens.iter().fold(client, |client, (_, own)| client.with_token(own));
        self.tls.iter().fold(client, |client, (_, tls)| client.with_tls(tls.clone()))
    }

    /// The same for a child process.
    pub(super) fn variables(&self, addrs: &[String]) -> Variables {
        let mut variables = vec![("PEERAGE_ADDR", addrs.join(",").into())];
        variables.extend(self.tokens.iter().map(|(_, own)| (token::VARIABLE, own.into())));
        variables.extend(self.tls.iter().map(|(file, _)| ("PEERAGE_TLS_CA_FILE", file.into())));
        variables
    }
}
