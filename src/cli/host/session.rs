//! The file that carries a session from one command to the next.

use std::io;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use peerage_client::Client;
use peerage_core::causality::SessionToken;

use crate::cli::failure::Failure;
use crate::cli::settings::text_file;
use crate::tools::host::Host;
use crate::tools::output_file::{self, Draft, Kind, PRIVATE, Replace, START_BYTES};

const SESSION: Kind =
    Kind { name: "a session", matches: is_session, mode: PRIVATE, is_shared: true };

#[derive(Debug)]
pub(crate) struct SessionFile {
    host: Host,
    path: PathBuf,
    /// The session that it held when it was last read or written; `None` if it was missing.
    saved: Option<String>,
}

impl SessionFile {
    /// Fails before any request is sent if the file holds something else.
    pub(crate) fn open(host: Host, path: &Path) -> Result<Self, Failure> {
        let saved = read(path)?;
        output_file::check(&host, path, &SESSION, Replace::OwnKindOnly)?;
        Ok(Self { host, path: path.to_owned(), saved })
    }

    pub(crate) fn session(&self) -> &str {
        self.saved.as_deref().unwrap_or_default()
    }

    /// Saves the client's session, merged with whatever another command has saved meanwhile.
    pub(super) fn save(&mut self, client: &mut Client) -> Result<(), Failure> {
        if client.session() == self.saved.as_deref() {
            return Ok(());
        }
        let draft = Draft::begin(&self.host, &self.path, &SESSION, Replace::OwnKindOnly)?;
        if !draft.is_stream()
            && let Some(other) = read(&self.path)?.filter(|found| found != self.session())
        {
            client.join_sessions(std::iter::once(other));
        }
        let session = client.session().unwrap_or_default();
        draft.write_all(session.as_bytes())?;
        draft.commit()?;
        self.saved = Some(session.to_owned());
        Ok(())
    }
}

fn read(path: &Path) -> Result<Option<String>, Failure> {
    match text_file::read(path, text_file::STATE_BYTES_MAX) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::Usage(format!("{}: {error}", path.display()))),
    }
}

fn is_session(start: &[u8]) -> bool {
    let Ok(text) = text_file::decode(start) else { return false };
    if start.len() as u64 == START_BYTES {
        // The checksum is at the end, which is not here.
        return text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    }
    URL_SAFE_NO_PAD.decode(text.trim()).is_ok_and(|token| SessionToken::decode(&token).is_some())
}
