//! Signs the requests to one bucket, sends them, and repeats those whose failure may pass.
//!
//! A signed URL is a credential, so an error names only the server.

use std::fmt;
use std::io::{self, ErrorKind};
use std::time::Duration;

use rusty_s3::{Bucket, Credentials};
use ureq::http::Response;
use ureq::{Agent, Body};

use super::settings::Settings;
use crate::tools::host::Host;
use crate::tools::redaction::{REDACTED, redact};

/// How long a signature is valid.
pub(super) const VALIDITY: Duration = Duration::from_mins(15);
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// The errors that may pass although their status blames the client.
const PASSING_CODES: [&str; 4] = ["RequestTimeout", "BadDigest", "IncompleteBody", "ExpiredToken"];

pub(super) type Sent = Result<Response<Body>, ureq::Error>;

#[derive(Clone)]
pub(super) struct Requests {
    pub(super) host: Host,
    pub(super) bucket: Bucket,
    pub(super) agent: Agent,
    attempts: u32,
}

impl Requests {
    pub(super) fn new(host: Host, bucket: &str) -> Result<Self, String> {
        let settings = Settings::read()?;
        settings.credentials()?;
        let (bucket, agent) = (settings.bucket(bucket)?, settings.agent()?);
        Ok(Self { host, bucket, agent, attempts: settings.attempts()? })
    }

    /// The same, for requests that are not worth a wait.
    pub(super) fn without_retries(&self) -> Self {
        Self { attempts: 1, ..self.clone() }
    }

    /// Repeats an attempt while it fails with [`ErrorKind::Other`].
    pub(super) fn retry<T>(&self, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut pause = FIRST_PAUSE;
        for number in 1..self.attempts {
            match attempt() {
                Err(error) if error.kind() == ErrorKind::Other && number == 1 => {
                    self.host.note(&format!("warning: {error}; trying again"));
                }
                Err(error) if error.kind() == ErrorKind::Other => {}
                result => return result,
            }
            self.host.clock.pause(pause);
            pause = PAUSE_MAX.min(2 * pause);
        }
        attempt()
    }

    /// Makes one attempt. The credentials are read each time, because they may be rotated.
    pub(super) fn send(
        &self,
        request: impl FnOnce(Option<&Credentials>) -> Sent,
    ) -> io::Result<Response<Body>> {
        let credentials = Settings::read().and_then(|it| it.credentials());
        let credentials = credentials.map_err(io::Error::other)?;
        let response = request(Some(&credentials)).map_err(|error| self.unanswered(error))?;
        if response.status().is_success() {
            return Ok(response);
        }
        let (kind, mut why) = self.refusal(response);
        for secret in credentials.token().into_iter().chain([credentials.secret()]) {
            why = why.replace(secret, REDACTED);
        }
        Err(io::Error::new(kind, redact(&format!("{self:?} answered {why}"))))
    }

    /// Sends a request until it has an answer that `parse` accepts.
    pub(super) fn ask<T, E>(
        &self,
        request: impl Fn(Option<&Credentials>) -> Sent,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> io::Result<T> {
        self.retry(|| {
            let text = self.send(&request)?.body_mut().read_to_string();
            let text = text.map_err(|error| self.unanswered(error))?;
            // S3 can report an error after it has sent the status 200.
            let why = element(&text, "Code").unwrap_or("something that S3 does not send");
            parse(&text).map_err(|_malformed| io::Error::other(format!("{self:?} answered {why}")))
        })
    }

    /// The error for a connection that has failed.
    pub(super) fn broken(&self, error: &dyn fmt::Display) -> io::Error {
        let why = redact(&error.to_string());
        io::Error::other(format!("the connection to {self:?} failed: {why}"))
    }

    fn unanswered(&self, error: ureq::Error) -> io::Error {
        let error = error.into_io();
        if let Some(rustls::Error::InvalidCertificate(why)) =
            error.get_ref().and_then(|inner| inner.downcast_ref())
        {
            let text = format!("{self:?} is not trusted: {why}; AWS_CA_BUNDLE can name its CA");
            return io::Error::new(ErrorKind::PermissionDenied, text);
        }
        self.broken(&error)
    }

    /// Only a missing object is [`ErrorKind::NotFound`].
    fn refusal(&self, mut response: Response<Body>) -> (ErrorKind, String) {
        let (status, text) = (response.status(), response.body_mut().read_to_string());
        let text = text.unwrap_or_default();
        let code = element(&text, "Code").unwrap_or_default();
        let kind = match status.as_u16() {
            404 if code == "NoSuchKey" => ErrorKind::NotFound,
            408 | 429 | 500 | 502.. => ErrorKind::Other,
            _ if PASSING_CODES.contains(&code) => ErrorKind::Other,
            401 | 403 => ErrorKind::PermissionDenied,
            _ => ErrorKind::InvalidInput,
        };
        let region = response.headers().get("x-amz-bucket-region").and_then(|it| it.to_str().ok());
        let why = match (region.filter(|&it| it != self.bucket.region()), element(&text, "Message"))
        {
            (Some(region), _) => format!("{status}; set AWS_REGION to the bucket's, {region}"),
            (None, Some(message)) => format!("{code}: {}", message.trim_end_matches('.')),
            (None, None) => format!("{status} {code}").trim_end().to_owned(),
        };
        (kind, why)
    }
}

/// The server.
impl fmt::Debug for Requests {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.bucket.base_url().authority())
    }
}

/// The text of an element in an error, which the library does not parse.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}
