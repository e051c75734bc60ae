//! The load generator's etcd driver: the gRPC calls `KV/Put` and `KV/Range`, one at a time.
//!
//! A driver only turns requests into bytes and bytes into outcomes, so that one generator serves
//! all systems. This one therefore writes the few frames of HTTP/2 (RFC 9113) and HPACK (RFC 7541)
//! itself. It need not decode headers: etcd answers a call with a message exactly if it succeeds.

use peerage::load::{Operation, Outcome, Wire};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
/// The largest frame that every server accepts.
const FRAME_BYTES_MAX: usize = 16_384;
/// The flow-control window that is granted for replies; it is refilled when half is used.
const WINDOW_BYTES: u32 = 1 << 30;

// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

// Flags.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// The headers that go into the dynamic table of the server, whose newest entry has index 62.
const INDEXED_HEADERS: [(&str, &str); 5] = [
    (":path", "/etcdserverpb.KV/Put"),
    (":path", "/etcdserverpb.KV/Range"),
    (":authority", "etcd"),
    ("content-type", "application/grpc"),
    ("te", "trailers"),
];

/// One connection to etcd.
#[derive(Debug, Default)]
pub(crate) struct Grpc {
    calls: u32,
    /// The positions in [`INDEXED_HEADERS`] of those that the server's table has, oldest first.
    table: Vec<usize>,
    /// Acknowledgements that go out with the next call.
    owed: Vec<u8>,
    /// Bytes of replies since the window was last refilled.
    received: u32,
}

impl Wire for Grpc {
    fn put(&mut self, operation: &Operation<'_>, out: &mut Vec<u8>) {
        // The key is field 1 of both requests, and the value field 2 of a `PutRequest`.
        let (path, fields) = match *operation {
            Operation::Set { key, value } => (0, vec![key, value]),
            Operation::Get { key } => (1, vec![key]),
            Operation::Bulk { .. } => unreachable!("batches are not compared"),
        };
        if self.calls == 0 {
            out.extend_from_slice(PREFACE);
            put_frame([SETTINGS, 0], 0, &[], out);
            put_frame([WINDOW_UPDATE, 0], 0, &WINDOW_BYTES.to_be_bytes(), out);
        }
        if self.received > WINDOW_BYTES / 2 {
            put_frame([WINDOW_UPDATE, 0], 0, &self.received.to_be_bytes(), out);
            self.received = 0;
        }
        out.append(&mut self.owed);
        let stream = 2 * self.calls + 1;
        self.calls += 1;
        // `:method: POST` and `:scheme: http` are entries 3 and 6 of the static table.
        let mut headers = vec![0x83, 0x86];
        for header in [path, 2, 3, 4] {
            self.put_header(header, &mut headers);
        }
        put_frame([HEADERS, END_HEADERS], stream, &headers, out);
        put_frame([DATA, END_STREAM], stream, &message(&fields), out);
    }

    fn take(&mut self, bytes: &[u8]) -> Result<Option<(usize, Outcome)>, String> {
        // An incomplete reply is parsed again from its start, so nothing is kept before its end.
        let (mut rest, mut owed, mut data_bytes) = (bytes, Vec::new(), 0);
        while let Some((header, after)) = rest.split_first_chunk::<FRAME_HEADER_BYTES>() {
            let length = u32::from_be_bytes([0, header[0], header[1], header[2]]);
            let Some((payload, after)) = after.split_at_checked(length as usize) else { break };
            rest = after;
            match (header[3], header[4]) {
                (DATA, _) => data_bytes += length,
                (SETTINGS, 0) => put_frame([SETTINGS, ACK], 0, &[], &mut owed),
                (PING, 0) => put_frame([PING, ACK], 0, payload, &mut owed),
                (GOAWAY, _) => return Err(format!("GOAWAY: {}", payload.escape_ascii())),
                // After its reply, a server may reset a stream with the code NO_ERROR.
                (RST_STREAM, _) if payload != [0; 4] => {
                    return Err(format!("RST_STREAM: {}", payload.escape_ascii()));
                }
                (HEADERS, flags) if flags & END_STREAM != 0 => {
                    self.owed.append(&mut owed);
                    self.received += data_bytes;
                    let outcome = match data_bytes {
                        0 => Outcome::Failed("etcd answered with an error status".into()),
                        _ => Outcome::Done,
                    };
                    return Ok(Some((bytes.len() - rest.len(), outcome)));
                }
                _ => {}
            }
        }
        Ok(None)
    }
}

impl Grpc {
    /// Appends a header: the first time as a literal, and afterwards by its index.
    fn put_header(&mut self, header: usize, out: &mut Vec<u8>) {
        let byte = |number: usize| u8::try_from(number).expect("headers are few and short");
        if let Some(age) = self.table.iter().rev().position(|&known| known == header) {
            return out.push(0x80 | byte(62 + age));
        }
        self.table.push(header);
        out.push(0x40);
        for text in <[&str; 2]>::from(INDEXED_HEADERS[header]) {
            out.push(byte(text.len()));
            out.extend_from_slice(text.as_bytes());
        }
    }
}

/// An uncompressed gRPC message of these protobuf fields, numbered from 1.
fn message(fields: &[&str]) -> Vec<u8> {
    let mut body = Vec::new();
    for (number, field) in (1..).zip(fields) {
        body.push(number << 3 | 2);
        let mut length = field.len();
        while length >= 0x80 {
            body.push(length.to_le_bytes()[0] | 0x80);
            length >>= 7;
        }
        body.push(length.to_le_bytes()[0]);
        body.extend_from_slice(field.as_bytes());
    }
    let length = u32::try_from(body.len()).expect("values are small");
    [&[0][..], &length.to_be_bytes(), &body].concat()
}

fn put_frame(kind_and_flags: [u8; 2], stream: u32, payload: &[u8], out: &mut Vec<u8>) {
    assert!(payload.len() <= FRAME_BYTES_MAX, "etcd is compared with values under 16,000 bytes");
    out.extend_from_slice(&(payload.len() as u64).to_be_bytes()[5..]);
    out.extend_from_slice(&kind_and_flags);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}
