//! Splits Lua 5.1 source into the tokens that the analysis tells apart.

const DEPTH_MAX: usize = 32;

#[derive(Debug, PartialEq, Eq)]
pub(in crate::redis::script) enum Token<'a> {
    /// A name or a keyword.
    Word(&'a [u8]),
    /// A quoted string, with its escapes unresolved.
    Text(&'a [u8]),
    /// An opening bracket, and the tokens up to its closing one.
    Group(u8, Vec<Self>),
    /// `=` or `in`, which give values to the names before them.
    Binding,
    Symbol(u8),
    /// A number, a long string, or an operator of several characters.
    Other,
}

/// `None` if the source is nested too deeply, or a bracket or string does not end.
pub(in crate::redis::script) fn split(mut rest: &[u8]) -> Option<Vec<Token<'_>>> {
    let (mut tokens, mut outer) = (Vec::new(), Vec::new());
    while let Some(&first) = rest.first() {
        let (token, length) = match rest {
            [b' ' | b'\t'..=b'\r', ..] => (None, 1),
            [b'-', b'-', text @ ..] if is_long(text) => (None, 2 + long_length(text)?),
            [b'-', b'-', ..] => (None, span(rest, |it| !matches!(it, b'\n' | b'\r'))),
            _ if is_long(rest) => (Some(Token::Other), long_length(rest)?),
            [b'\'' | b'"', text @ ..] => {
                let length = quoted_length(text, first)?;
                (Some(Token::Text(&text[..length])), length + 2)
            }
            [b'(' | b'[' | b'{', ..] if outer.len() == DEPTH_MAX => return None,
            [b'(' | b'[' | b'{', ..] => {
                outer.push((first, std::mem::take(&mut tokens)));
                (None, 1)
            }
            [b')' | b']' | b'}', ..] => {
                let (bracket, before) = outer.pop()?;
                (Some(Token::Group(bracket, std::mem::replace(&mut tokens, before))), 1)
            }
            [b'=' | b'~' | b'<' | b'>', b'=', ..] => (Some(Token::Other), 2),
            [b'=', ..] => (Some(Token::Binding), 1),
            [b'.', b'.', ..] => (Some(Token::Other), span(rest, |it| it == b'.')),
            [b'0'..=b'9', ..] => {
                let digits = span(rest, |it| it == b'.' || it.is_ascii_digit());
                (Some(Token::Other), digits + span(&rest[digits..], is_in_word))
            }
            _ if is_in_word(first) => {
                let word = &rest[..span(rest, is_in_word)];
                (Some(if word == b"in" { Token::Binding } else { Token::Word(word) }), word.len())
            }
            _ => (Some(Token::Symbol(first)), 1),
        };
        tokens.extend(token);
        rest = &rest[length..];
    }
    outer.is_empty().then_some(tokens)
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn span(text: &[u8], belongs: fn(u8) -> bool) -> usize {
    text.iter().take_while(|&&byte| belongs(byte)).count()
}

/// The number of equals signs, if the text begins with a long bracket such as `[==[`.
fn level(text: &[u8], bracket: u8) -> Option<usize> {
    let rest = text.strip_prefix(&[bracket])?;
    let signs = span(rest, |it| it == b'=');
    (rest.get(signs) == Some(&bracket)).then_some(signs)
}

fn is_long(text: &[u8]) -> bool {
    level(text, b'[').is_some()
}

fn long_length(text: &[u8]) -> Option<usize> {
    let signs = level(text, b'[')?;
    let end = (0..text.len()).find(|&index| level(&text[index..], b']') == Some(signs))?;
    Some(end + signs + 2)
}

fn quoted_length(text: &[u8], quote: u8) -> Option<usize> {
    let mut length = 0;
    while *text.get(length)? != quote {
        length += if text[length] == b'\\' { 2 } else { 1 };
    }
    Some(length)
}
