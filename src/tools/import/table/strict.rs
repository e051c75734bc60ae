//! Checks the quoting of CSV text on its way to the parser, which would guess instead.
//!
//! A quote that is never closed would silently swallow the rows after it. This reader also bounds a
//! row, and ends every row with a single line feed. Source of the rules: RFC 4180.

use std::io::{self, Read};

use crate::tools::json_lines::LINE_BYTES_MAX;

/// Most fields of a row: the columns of a spreadsheet.
const FIELDS_MAX: usize = 16_384;

/// A reader of checked CSV text.
pub(super) struct Strict<R> {
    inner: R,
    delimiter: u8,
    /// Whether spaces after a delimiter are padding.
    is_padded: bool,
    /// Whether a quote is an ordinary character.
    pub(super) is_literal: bool,
    /// Fields that began with a quote.
    pub(super) quoted_fields: u64,
    /// Set once the quoting has proved to be wrong.
    pub(super) is_misquoted: bool,
    state: State,
    /// Lines that have ended, and how many had when the row began.
    lines: u64,
    lines_before_row: u64,
    row_bytes: usize,
    fields: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    FieldStart,
    Unquoted,
    Quoted,
    /// After a quote in a quoted field: its end, or the first of a pair.
    AfterQuote,
    /// After the carriage return that ended a row.
    AfterReturn,
    Ended,
}

impl<R: Read> Strict<R> {
    /// Checks text that starts after `lines` lines of its file.
    pub(super) fn new(inner: R, delimiter: u8, is_padded: bool, lines: u64) -> Self {
        let (state, lines_before_row) = (State::FieldStart, lines);
        Self {
            inner,
            delimiter,
            is_padded,
            is_literal: false,
            quoted_fields: 0,
            is_misquoted: false,
            state,
            lines,
            lines_before_row,
            row_bytes: 0,
            fields: 0,
        }
    }

    pub(super) fn inner(&mut self) -> &mut R {
        &mut self.inner
    }

    /// Takes one byte, and returns the byte that the parser gets for it.
    fn pass(&mut self, byte: u8) -> io::Result<Option<u8>> {
        self.row_bytes += 1;
        if self.row_bytes > LINE_BYTES_MAX || self.fields >= FIELDS_MAX {
            self.is_misquoted = self.state == State::Quoted;
            return Err(self.error("the row is too long, or a quote is never closed"));
        }
        self.state = match (self.state, byte) {
            (State::Quoted, b'"') => State::AfterQuote,
            (State::Quoted, _) => {
                self.lines += u64::from(byte == b'\n');
                State::Quoted
            }
            (State::AfterReturn, b'\n') => {
                self.state = State::FieldStart;
                return Ok(None);
            }
            (_, b'\n' | b'\r') => {
                self.lines += 1;
                (self.lines_before_row, self.row_bytes, self.fields) = (self.lines, 0, 0);
                self.state = if byte == b'\r' { State::AfterReturn } else { State::FieldStart };
                return Ok(Some(b'\n'));
            }
            _ if byte == self.delimiter => {
                self.fields += 1;
                State::FieldStart
            }
            (State::FieldStart | State::AfterQuote, b' ') if self.is_padded => return Ok(None),
            (State::FieldStart | State::AfterReturn, b'"') if !self.is_literal => {
                self.quoted_fields += 1;
                State::Quoted
            }
            (State::AfterQuote, b'"') => State::Quoted,
            (State::AfterQuote, _) => {
                self.is_misquoted = true;
                return Err(self.error(
                    "text follows the closing quote of a field; close the field, double the \
                     quotes inside it, or add --quotes literal",
                ));
            }
            (State::FieldStart | State::AfterReturn | State::Unquoted | State::Ended, _) => {
                State::Unquoted
            }
        };
        Ok(Some(byte))
    }

    fn error(&self, why: &str) -> io::Error {
        io::Error::other(format!("line {}: {why}", self.lines_before_row + 1))
    }
}

impl<R: Read> Read for Strict<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut kept = 0;
        while kept == 0 && self.state != State::Ended && !buffer.is_empty() {
            let count = self.inner.read(buffer)?;
            if count == 0 {
                if self.state == State::Quoted {
                    self.is_misquoted = true;
                    return Err(self.error("a quote is never closed"));
                }
                (self.state, buffer[0], kept) = (State::Ended, b'\n', 1);
            }
            for index in 0..count {
                if let Some(byte) = self.pass(buffer[index])? {
                    buffer[kept] = byte;
                    kept += 1;
                }
            }
        }
        Ok(kept)
    }
}
