//! Reads, writes, lists and deletes objects.
//!
//! An object appears whole or not at all. The server checks each part against its MD5 sum. A broken
//! connection costs an upload only one part, and a download goes on where it has stopped.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};

use md5::{Digest, Md5};
use rusty_s3::actions::{CompleteMultipartUploadResponse, CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Credentials, S3Action};
use ureq::BodyReader;
use ureq::http::Response;

use super::requests::{Requests, Sent, VALIDITY};
use crate::tools::host::File;
use crate::tools::text::base64;

/// The size of a part, unless that would give more parts than S3 takes.
const PART_BYTES: u64 = 8 * 1024 * 1024;
const PARTS_MAX: u64 = 10_000;

/// One version of an object, which is being read.
pub(super) struct Download {
    requests: Requests,
    key: String,
    pub(super) bytes: u64,
    etag: String,
    position: u64,
    /// `None` after the connection has broken.
    body: Option<BodyReader<'static>>,
}

impl Requests {
    pub(super) fn get(&self, key: &str) -> io::Result<Download> {
        let response = self.retry(|| {
            self.send(|login| {
                self.agent.get(self.bucket.get_object(login, key).sign(VALIDITY).as_str()).call()
            })
        })?;
        let bytes = response.body().content_length();
        Ok(Download {
            requests: self.clone(),
            key: key.into(),
            bytes: bytes.ok_or_else(|| self.broken(&"the reply has no length"))?,
            etag: etag(&response),
            position: 0,
            body: Some(response.into_body().into_reader()),
        })
    }

    /// The start of an object, up to a length.
    pub(super) fn get_bytes(&self, key: &str, bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.get(key)?.take(bytes_max).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn put(&self, key: &str, bytes: &[u8]) -> io::Result<()> {
        self.put_checked(bytes, |login, sum| {
            let mut action = self.bucket.put_object(login, key);
            action.headers_mut().insert("content-md5", sum.to_owned());
            action.sign(VALIDITY).into()
        })
        .map(drop)
    }

    /// Writes a file of any size. The object appears only if `is_allowed` succeeds just before.
    pub(super) fn upload(
        &self,
        key: &str,
        file: &File,
        is_allowed: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        if file.size()? <= PART_BYTES {
            let bytes = read_part(file, 0, PART_BYTES)?;
            return is_allowed().and_then(|()| self.put(key, &bytes));
        }
        let begin = |login: Option<&Credentials>| {
            let url = self.bucket.create_multipart_upload(login, key).sign(VALIDITY);
            self.agent.post(url.as_str()).send(&[])
        };
        let begun = self.ask(begin, CreateMultipartUpload::parse_response)?;
        let id = begun.upload_id();
        let uploaded = self.put_parts(key, id, file).and_then(|etags| {
            is_allowed()?;
            self.ask(
                |it| self.complete(it, key, id, &etags),
                CompleteMultipartUploadResponse::parse,
            )
        });
        if uploaded.is_err() {
            // Parts that stay behind are invisible, and only cost space.
            drop(self.send(|login| {
                let url = self.bucket.abort_multipart_upload(login, key, id).sign(VALIDITY);
                self.agent.delete(url.as_str()).call()
            }));
        }
        uploaded.map(drop)
    }

    pub(super) fn delete(&self, key: &str) -> io::Result<()> {
        let delete = |login: Option<&Credentials>| {
            self.agent.delete(self.bucket.delete_object(login, key).sign(VALIDITY).as_str()).call()
        };
        self.retry(|| self.send(delete)).map(drop)
    }

    /// The sizes of the objects directly under a prefix, by their keys.
    pub(super) fn list(&self, prefix: &str) -> io::Result<BTreeMap<String, u64>> {
        let (mut sizes, mut token) = (BTreeMap::new(), None::<String>);
        loop {
            let list = |login: Option<&Credentials>| {
                let mut action = self.bucket.list_objects_v2(login);
                action.with_prefix(prefix);
                action.with_delimiter("/");
                if let Some(token) = &token {
                    action.with_continuation_token(token);
                }
                self.agent.get(action.sign(VALIDITY).as_str()).call()
            };
            let page = self.ask(list, ListObjectsV2::parse_response)?;
            sizes.extend(page.contents.into_iter().map(|it| (it.key, it.size.unwrap_or(0))));
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(sizes);
            }
        }
    }

    fn put_parts(&self, key: &str, id: &str, file: &File) -> io::Result<Vec<String>> {
        let size = file.size()?;
        let part_bytes = PART_BYTES.max(size.div_ceil(PARTS_MAX));
        let put = |(index, number): (u64, u16)| {
            self.put_checked(&read_part(file, index * part_bytes, part_bytes)?, |login, sum| {
                let mut action = self.bucket.upload_part(login, key, number, id);
                action.headers_mut().insert("content-md5", sum.to_owned());
                action.sign(VALIDITY).into()
            })
        };
        (0..size.div_ceil(part_bytes)).zip(1..).map(put).collect()
    }

    /// Sends bytes with their checksum to the URL that `sign` gives, and returns their entity tag.
    fn put_checked(
        &self,
        bytes: &[u8],
        sign: impl Fn(Option<&Credentials>, &str) -> String,
    ) -> io::Result<String> {
        let sum = base64(&Md5::digest(bytes));
        let put = |login: Option<&Credentials>| {
            self.agent.put(sign(login, &sum)).header("content-md5", &sum).send(bytes)
        };
        self.retry(|| self.send(put)).map(|response| etag(&response))
    }

    fn complete(&self, login: Option<&Credentials>, key: &str, id: &str, etags: &[String]) -> Sent {
        let etags = etags.iter().map(String::as_str);
        let action = self.bucket.complete_multipart_upload(login, key, id, etags);
        let url = action.sign(VALIDITY);
        self.agent.post(url.as_str()).send(action.body().map_err(io::Error::other)?)
    }
}

impl Download {
    fn resume(&self) -> io::Result<BodyReader<'static>> {
        let Requests { agent, bucket, .. } = &self.requests;
        let response = self.requests.send(|login| {
            let url = bucket.get_object(login, &self.key).sign(VALIDITY);
            agent.get(url.as_str()).header("range", format!("bytes={}-", self.position)).call()
        })?;
        let rest = Some(self.bytes - self.position);
        if etag(&response) != self.etag || response.body().content_length() != rest {
            let why = "the object was replaced while it was being read; try again";
            return Err(io::Error::new(ErrorKind::InvalidData, why));
        }
        Ok(response.into_body().into_reader())
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.position == self.bytes || buffer.is_empty() {
            return Ok(0);
        }
        let mut current = self.body.take();
        let (count, mut body) = self.requests.retry(|| {
            let mut body = current.take().map_or_else(|| self.resume(), Ok)?;
            match body.read(buffer) {
                Ok(0) => Err(self.requests.broken(&"the reply ended early")),
                Ok(count) => Ok((count, body)),
                Err(error) => Err(self.requests.broken(&error)),
            }
        })?;
        self.position += count as u64;
        if self.position == self.bytes {
            // The connection is used again only after its reply has been read to the end.
            drop(body.read(&mut [0]));
        }
        self.body = Some(body);
        Ok(count)
    }
}

fn etag<T>(response: &Response<T>) -> String {
    response.headers().get("etag").and_then(|it| it.to_str().ok()).unwrap_or_default().to_owned()
}

fn read_part(file: &File, offset: u64, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.reader_at(offset).take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}
