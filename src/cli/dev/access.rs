//! How the prompt reaches nodes that require tokens or TLS.
//!
//! The nodes get one token besides those of the file. It is random, has the role `admin`, and is
//! never stored. Nodes with tokens admit no peer without a cluster secret,
//! so they get a random one.

use std::path::PathBuf;

use peerage_client::{Client, Tls};
use peerage_core::api::{Grant, Role, Tokens};
use peerage_core::cluster::Secret;
use peerage_core::config::Config;
use peerage_server::{Node, NodeOptions};

use super::command_line::Variables;
use crate::cli::credentials::{secret, token};
use crate::cli::failure::Failure;
use crate::cli::serve::reload::apply_tokens;

pub(super) struct Access {
    /// The tokens file, and the token of the prompt.
    tokens: Option<(PathBuf, String)>,
    pub(super) secret: Option<Secret>,
    /// The CA file, and what it holds.
    tls: Option<(PathBuf, Tls)>,
}

impl Access {
    pub(super) fn new(config: &Config, options: &NodeOptions) -> Result<Self, Failure> {
        let trust = |file: PathBuf| match Tls::from_ca_file(&file) {
            Ok(tls) => Ok((file, tls)),
            Err(error) => Err(Failure::Usage(format!("cannot use {}: {error}", file.display()))),
        };
        Ok(Self {
            tokens: config.tokens_file.clone().zip(Some(token::generate()?)),
            secret: config.tokens_file.as_ref().and(Some(Secret::new(secret::random()?))),
            tls: options.tls.ca_file.clone().map(trust).transpose()?,
        })
    }

    pub(super) fn has_tokens(&self) -> bool {
        self.tokens.is_some()
    }

    /// Reads the tokens that the nodes accept.
    pub(super) fn tokens(&self) -> Result<Option<Tokens>, Failure> {
        let Some((file, own)) = &self.tokens else { return Ok(None) };
        token::read_with(file, Some(&prompt_grant(own))).map(Some)
    }

    /// Reads them again for these nodes.
    pub(super) fn reload_tokens<'a>(&self, nodes: impl Iterator<Item = &'a Node>) {
        let Some((file, own)) = &self.tokens else { return };
        let read = token::read_valid_lines(file, Some(&prompt_grant(own)));
        nodes.for_each(|node| apply_tokens(node, &read));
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

fn prompt_grant(token: &str) -> Grant {
    Grant::of(token, Role::Admin, "dev-prompt")
}
