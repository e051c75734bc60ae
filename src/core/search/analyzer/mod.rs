//! Splits text into words, folds their case and accents, and stems them.
//!
//! Scripts that are written without spaces get one word per character. A query for several such
//! characters becomes a phrase, so any substring is found without a dictionary.
//!
//! A word is stemmed both with its accents and without them. So its other forms find it, and so
//! does the word typed without accents. A single letter keeps a following `++` or `#`, so `C`,
//! `C++` and `C#` are three words. A phrase matches within one string of a JSON value.

mod ascii;

use std::ops::Range;

use frostem::{Algorithm, Stemmer};
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

use crate::api::search::{LANGUAGES, Language};
use crate::hash::Fingerprint;
use crate::limits::WORD_BYTES_MAX;

/// In the order of [`LANGUAGES`].
const STEMMERS: [Algorithm; LANGUAGES.len()] = [
    Algorithm::Arabic,
    Algorithm::Danish,
    Algorithm::Dutch,
    Algorithm::English,
    Algorithm::Finnish,
    Algorithm::French,
    Algorithm::German,
    Algorithm::Greek,
    Algorithm::Hungarian,
    Algorithm::Italian,
    Algorithm::Norwegian,
    Algorithm::Portuguese,
    Algorithm::Romanian,
    Algorithm::Russian,
    Algorithm::Spanish,
    Algorithm::Swedish,
    Algorithm::Tamil,
    Algorithm::Turkish,
];

/// One word of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word {
    /// Its bytes in the text.
    pub(crate) range: Range<usize>,
    /// Its folded form: never empty, and without spaces or punctuation, except as in `c++`.
    pub text: String,
}

/// The longest beginning of `text` that has at most `bytes_max` bytes.
pub fn truncated(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

/// Identifies an indexed text, which the index does not store.
pub fn text_hash(text: &str) -> u64 {
    bytes_hash(text.as_bytes())
}

pub(super) fn bytes_hash(bytes: &[u8]) -> u64 {
    let mut hash = Fingerprint::default();
    hash.add(bytes);
    hash.finish()
}

/// The words of a text, in order.
pub fn words(text: &str) -> impl Iterator<Item = Word> + '_ {
    let mut characters = text.char_indices().peekable();
    let ranges = std::iter::from_fn(move || {
        let (start, first) = characters.find(|(_, character)| character.is_alphanumeric())?;
        let is_alone = is_unspaced(first);
        let continues = |&(_, next): &(usize, char)| {
            is_mark(next) || !is_alone && next.is_alphanumeric() && !is_unspaced(next)
        };
        while characters.next_if(continues).is_some() {}
        let end = characters.peek().map_or(text.len(), |&(end, _)| end);
        Some(start..end + suffix_bytes(&text[start..end], &text[end..]))
    });
    let words = ranges.map(|range| Word { text: fold(&text[range.clone()]), range });
    words.filter(|word| !word.text.is_empty())
}

/// A word with its stems.
pub type Stemmed = (Word, Vec<String>);

/// The words of a text with their stems, in order.
pub fn stemmed(text: &str, language: Language) -> impl Iterator<Item = Stemmed> + '_ {
    words(text).map(move |word| {
        let stems = stems(language, text, &word);
        (word, stems)
    })
}

/// The folded stems of a word of `text`: none without a language, and at most two.
///
/// Stemmers need the accents of an ending, so the first is that of the word as it is written. The
/// second is that of the folded word, which a query without accents has too.
pub(crate) fn stems(language: Language, text: &str, word: &Word) -> Vec<String> {
    let Some(index) = language.index() else { return Vec::new() };
    let stem = |form: &str| Stemmer::new(STEMMERS[index]).stem(form).into_owned();
    let (written, mut stems) = (&text[word.range.clone()], Vec::new());
    if !written.is_ascii() {
        let lower: String = written.nfkc().flat_map(char::to_lowercase).collect();
        // The lower case of the Turkish dotted I has a second dot.
        stems.push(fold(&stem(truncated(&lower.replace("i\u{307}", "i"), WORD_BYTES_MAX))));
    }
    stems.push(stem(&word.text));
    stems.retain(|stem| !stem.is_empty());
    stems.dedup();
    if stems.is_empty() { vec![word.text.clone()] } else { stems }
}

/// The length of the `++` or `#` that makes a single letter a name, like C++ and F#.
fn suffix_bytes(word: &str, rest: &str) -> usize {
    match word.as_bytes() {
        [letter] if letter.is_ascii_alphabetic() => {}
        _ => return 0,
    }
    let is_plus = rest.strip_prefix("++").is_some_and(|it| !it.starts_with(char::is_alphabetic));
    let is_sharp = rest.strip_prefix('#').is_some_and(|it| !it.starts_with(char::is_alphanumeric));
    2 * usize::from(is_plus) + usize::from(is_sharp)
}

/// Whether a character belongs to a script without spaces: Thai, Lao, Burmese, Khmer, Chinese or
/// Japanese.
pub(super) fn is_unspaced(character: char) -> bool {
    matches!(
        u32::from(character),
        0x0e00..=0x0eff
            | 0x1000..=0x109f
            | 0x1780..=0x17ff
            | 0x2e80..=0x30ff
            | 0x31f0..=0x31ff
            | 0x3400..=0x9fff
            | 0xf900..=0xfaff
            | 0xff66..=0xff9f
            | 0x2_0000..=0x3_ffff
    )
}

/// Whether a character modifies the one before it. The two exceptions are half-width voicing marks.
fn is_mark(character: char) -> bool {
    !character.is_ascii()
        && (is_combining_mark(character) || matches!(character, '\u{ff9e}' | '\u{ff9f}'))
}

fn fold(word: &str) -> String {
    if word.is_ascii() {
        return truncated(word, WORD_BYTES_MAX).to_ascii_lowercase();
    }
    let mut plain = String::with_capacity(word.len());
    for character in word.nfkd().flat_map(char::to_lowercase) {
        match character {
            // The Cyrillic short i is a letter of its own, and stemmers depend on it.
            '\u{306}' if plain.ends_with('\u{438}') => plain.push(character),
            // The accents of Latin, Greek and Cyrillic. Marks of other scripts carry meaning.
            '\u{300}'..='\u{36f}' => {}
            // The final sigma.
            '\u{3c2}' => plain.push('\u{3c3}'),
            _ => plain.push(character),
        }
    }
    let mut folded = String::with_capacity(plain.len());
    for character in plain.nfc() {
        match ascii::spelling(character) {
            Some(spelling) => folded.push_str(spelling),
            None => folded.push(character),
        }
    }
    let mut folded = truncated(&folded, WORD_BYTES_MAX).to_ascii_lowercase();
    folded.retain(|character| character.is_alphanumeric() || is_mark(character));
    folded
}
