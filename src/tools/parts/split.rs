//! Cuts the JSON text of a collection into parts as it arrives.
//!
//! It follows only strings and brackets; the node checks the rest. A cut closes every open array
//! and object, and the next part opens them again, with the fields that name a group or a consumer.

use peerage_core::limits::VALUE_BYTES_CEILING;

/// The longest JSON text of one value: the largest that any node accepts, with each byte escaped as
/// six, and room for its key.
pub(crate) const ESCAPED_BYTES_MAX: usize = 6 * VALUE_BYTES_CEILING + 64 * 1024;
/// The most elements in a part. Each may change a page of its own.
const ELEMENTS_MAX: usize = 1_000;
/// The nesting of a pending entry, which is the deepest.
const DEPTH_MAX: usize = 7;

#[derive(Debug, Default)]
pub(super) struct Splitter {
    is_stream: bool,
    /// The length from which a part ends.
    part_bytes: usize,
    part: Vec<u8>,
    elements: usize,
    /// For each open array or object, the text that opens it again.
    open: Vec<Vec<u8>>,
    in_string: bool,
    is_escaped: bool,
}

impl Splitter {
    pub(super) fn new(is_stream: bool, part_bytes: usize) -> Self {
        Self { is_stream, part_bytes, ..Self::default() }
    }

    /// Whether every text that has begun has ended.
    pub(super) fn is_complete(&self) -> bool {
        self.open.is_empty()
    }

    /// Takes the next byte, and returns the part that it ends. Several texts may follow each other.
    pub(super) fn push(&mut self, byte: u8) -> Result<Option<Vec<u8>>, &'static str> {
        let is_syntax = !self.in_string;
        self.in_string ^= byte == b'"' && !self.is_escaped;
        self.is_escaped = self.in_string && byte == b'\\' && !self.is_escaped;
        match byte {
            b'[' | b'{' if is_syntax && self.open.len() == DEPTH_MAX => {
                return Err("it is nested too deeply");
            }
            b'[' | b'{' if is_syntax => self.open.push(vec![byte]),
            _ if self.open.is_empty() && byte.is_ascii_whitespace() => return Ok(None),
            _ if self.open.is_empty() => return Err("it is not a JSON array or object"),
            b']' | b'}' if is_syntax => {
                self.open.pop();
                self.remember(b"[]");
            }
            b',' if is_syntax && self.is_between_elements() => {
                self.elements += 1;
                if self.elements >= ELEMENTS_MAX || self.part.len() >= self.part_bytes {
                    return Ok(Some(self.cut()));
                }
            }
            _ => self.remember(&[byte]),
        }
        self.part.push(byte);
        if self.part.len() > ESCAPED_BYTES_MAX {
            return Err("an element is longer than any node accepts");
        }
        Ok(self.open.is_empty().then(|| self.cut()))
    }

    /// Keeps the text of an object of a stream, in which finished arrays are empty.
    fn remember(&mut self, text: &[u8]) {
        if let Some(object) = self.open.last_mut().filter(|it| self.is_stream && it[0] == b'{') {
            object.extend(text);
        }
    }

    fn is_between_elements(&self) -> bool {
        const CONSUMERS: &[u8] = b"\"consumers\"";
        match &self.open[..] {
            [_] => !self.is_stream,
            // The entries or groups, and the pending entries.
            [_, _] | [_, _, _, _, _, _] => self.is_stream,
            [_, _, parent, _] => parent.windows(CONSUMERS.len()).any(|it| it == CONSUMERS),
            _ => false,
        }
    }

    fn cut(&mut self) -> Vec<u8> {
        let mut part = std::mem::replace(&mut self.part, self.open.concat());
        part.extend(self.open.iter().rev().map(|it| if it[0] == b'[' { b']' } else { b'}' }));
        self.elements = 0;
        part
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(is_stream: bool, text: &str) -> Vec<String> {
        let mut splitter = Splitter::new(is_stream, 1);
        let parts = text.bytes().filter_map(|byte| splitter.push(byte).unwrap());
        parts.map(|part| String::from_utf8(part).unwrap()).collect()
    }

    #[test]
    fn only_a_comma_between_elements_ends_a_part() {
        let expected = [r#"["a,\"]"]"#, r#"["\\"]"#, r#"["c"]"#];
        assert_eq!(parts(false, r#"["a,\"]","\\"] ["c"]"#), expected);
        assert_eq!(parts(false, r#"{"a":"1","b":"2"}"#), [r#"{"a":"1"}"#, r#"{"b":"2"}"#]);
    }

    #[test]
    fn each_part_of_a_stream_names_its_group_and_consumer() {
        let text = r#"{"e":[{"f":[[1,2],[3,4]]},5],"g":[{"n":6,"consumers":[{"p":[7,8]},9]}]}"#;
        let expected = [
            r#"{"e":[{"f":[[1,2],[3,4]]}]}"#,
            r#"{"e":[5],"g":[{"n":6,"consumers":[{"p":[7]}]}]}"#,
            r#"{"e":[],"g":[{"n":6,"consumers":[{"p":[8]}]}]}"#,
            r#"{"e":[],"g":[{"n":6,"consumers":[9]}]}"#,
        ];
        assert_eq!(parts(true, text), expected);
    }
}
