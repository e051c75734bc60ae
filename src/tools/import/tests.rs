//! Files as people save them, read without a node.

use std::io::{self, Cursor, Read, Write};

use flate2::Compression;
use flate2::write::GzEncoder;

use super::input::Input;
use super::source::{Format, Options};
use crate::tools::json_lines::Schema;

const DEFAULT: Options<'static> = Options::DEFAULT;

/// Each record as `NUMBER KEY=VALUE`, with its TTL and bucket, or the error that stopped reading.
fn read_with(bytes: impl Read + 'static, options: Options<'_>) -> Result<Vec<String>, String> {
    let mut input = Input::of(Box::new(bytes), None).map_err(|error| error.to_string())?;
    let mut source = Format::of(&mut input, options)?.read(input);
    let mut found = Vec::new();
    while let Some(entry) = source.next()? {
        let text = entry.line.map_or_else(
            |why| format!("failed: {why}"),
            |line| {
                let [key, value] = [line.record.key, line.record.value].map(String::from_utf8);
                let ttl = line.ttl.map(|ttl| format!(" {ttl:?}")).unwrap_or_default();
                let bucket = line.bucket.map(|name| format!(" in {name}")).unwrap_or_default();
                format!("{}={}{ttl}{bucket}", key.unwrap(), value.unwrap())
            },
        );
        found.push(format!("{} {text}", entry.number));
    }
    Ok(found)
}

fn read(bytes: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
    read_with(Cursor::new(bytes.as_ref().to_vec()), DEFAULT)
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn every_format_gives_the_same_records_in_every_encoding() {
    let formats = [
        "{\"key\":\"a\",\"value\":\"x,;\\t\\\"\"}\n{\"Key\":\"\u{e9}\",\"VALUE\":\"\u{1f980}\"}\n",
        "[\n{\"key\":\"a\",\"value\":\"x,;\\t\\\"\"},\n\
         {\"key\":\"\u{e9}\",\"value\":\"\u{1f980}\"}\n]\n",
        "{\n\"key\":\"a\",\n\"value\":\"x,;\\t\\\"\"\n}\n\
         {\n\"key\":\"\u{e9}\",\"value\":\"\u{1f980}\"}",
        "key,value\na,\"x,;\t\"\"\"\n\u{e9},\u{1f980}\n",
        "sep=;\n\"Q3\" report;\n;\n VALUE ;Key;note\n\"x,;\t\"\"\";a;\n;;\n\n\u{1f980};\u{e9}",
        "[draft] list\n\nkey\tvalue\t\na\t\"x,;\t\"\"\"\t\n\u{e9}\t\u{1f980}\n",
        "key, value\na, \"x,;\t\"\"\"\n\u{e9}, \u{1f980}\n",
    ];
    let lines = formats.iter().flat_map(|it| ["\n", "\r\n", "\r"].map(|end| it.replace('\n', end)));
    for text in lines {
        let marked = format!("\u{feff}{text}");
        let little = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big = |text: &str| text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let wide: [Vec<u8>; 2] = [little(&marked), big(&marked)];
        for bytes in wide.into_iter().chain([text.clone().into(), marked.clone().into()]) {
            let (first, second) = bytes.split_at(bytes.len() / 2);
            for bytes in [gzip(&bytes), [gzip(first), gzip(second)].concat(), bytes.clone()] {
                let found = read(&bytes).unwrap_or_else(|why| panic!("{text:?}: {why}"));
                let found: Vec<_> = found.iter().map(|it| it.split_once(' ').unwrap().1).collect();
                assert_eq!(found, ["a=x,;\t\"", "\u{e9}=\u{1f980}"], "{text:?}");
            }
        }
    }
}

#[test]
fn text_that_arrives_a_byte_at_a_time_is_read_whole() {
    let text = "{\"a\":-1.5e3,\"\u{1f980}\":true,\"c\":20}";
    let bytes = text.encode_utf16().flat_map(u16::to_le_bytes);
    let chain = |pipe: Box<dyn Read>, byte| Box::new(pipe.chain(Cursor::new([byte]))) as _;
    let pipe = bytes.fold(Box::new(&b"\xff\xfe"[..]) as Box<dyn Read>, chain);
    assert_eq!(read_with(pipe, DEFAULT).unwrap(), ["1 a=-1.5e3", "2 \u{1f980}=true", "3 c=20"]);
}

#[test]
fn rows_are_numbered_by_their_first_line_and_may_have_a_ttl_and_a_bucket() {
    let text = "Title\r\nkey,value,ttl,bucket,encoding\r\na,\"1\n2\",60,carts\r\n\r\nb,,-1\r\n\
                YQ==,Yg==,,,base64\r\n,x\r\ntotal\r\nc,1,soon";
    let found = read(text).unwrap();
    assert_eq!(found[..3], ["3 a=1\n2 60s in carts", "6 b=", "7 a=b"]);
    assert_eq!(found[3..5], ["8 failed: missing key", "9 failed: missing value"]);
    assert!(found[5].starts_with("10 failed: ttl must be"), "{found:?}");
}

#[test]
fn an_apostrophe_is_removed_only_where_the_encoding_of_its_row_says_so() {
    let found = read("key,value,encoding\na,'=1,apostrophe\nb,'=1, Apostrophe\nc,'=1,\n").unwrap();
    assert_eq!(found, ["2 a==1", "3 b==1", "4 c='=1"]);
}

#[test]
fn columns_are_chosen_by_name_or_by_number() {
    let with = |text: &'static str, key, value, has_header| {
        let schema = Schema { key: Some(key), value: Some(value), ..DEFAULT.schema };
        read_with(text.as_bytes(), Options { schema, has_header, ..DEFAULT })
    };
    assert_eq!(with("ID;Name;Mail\n7;Ada;a@b\n", "mail", "name", true).unwrap(), ["2 a@b=Ada"]);
    assert_eq!(with("[{\"id\":7,\"name\":\"Ada\"}]", "id", "name", true).unwrap(), ["1 7=Ada"]);
    assert_eq!(with("7;Ada;a@b\n", "3", "2", false).unwrap(), ["1 a@b=Ada"]);
    assert!(with("7;Ada;a@b\n", "3", "2", true).unwrap_err().contains("--no-header"));
    assert!(with("7;Ada,a@b\n", "1", "2", false).unwrap_err().contains("--delimiter"));
}

#[test]
fn records_are_stored_whole_only_if_none_of_the_first_has_a_value() {
    let whole = [r#"1 7={"id":7,"n":"a"}"#, r#"2 8={"ID":8,"n":"b"}"#];
    for text in [
        "{\"id\":7,\"n\":\"a\"}\n{\"ID\":8, \"n\":\"b\"}",
        r#"[{"id":7,"n":"a"},{"ID":8,"n":"b"}]"#,
    ] {
        assert_eq!(read(text).unwrap(), whole);
    }
    assert_eq!(read("Staff\nn,id,,\na,7,,\n").unwrap(), [r#"3 7={"n":"a","id":"7"}"#]);
    let mixed = read("{\"key\":\"a\",\"n\":1}\n{\"key\":\"b\",\"value\":2}").unwrap();
    assert_eq!(mixed, ["1 failed: missing value", "2 b=2"]);
    let late = "{\"id\":7,\"n\":\"a\"}\n".repeat(5_000) + "{\"id\":8,\"value\":2}";
    assert!(read(late).unwrap()[5_000].contains("failed: it has a value"));
}

#[test]
fn one_object_is_a_record_or_a_map_however_long_it_is() {
    let long = "x".repeat(100_000);
    assert_eq!(read(format!(r#"{{"note":"{long}","key":"k","value":1}}"#)).unwrap(), ["1 k=1"]);
    let found = read(format!(r#" {{"a":"{long}", "b,\"}}":[1,{{}}],"c":null}} "#)).unwrap();
    assert_eq!(found, [&format!("1 a={long}"), "2 b,\"}=[1,{}]", "3 failed: c: missing value"]);
    assert_eq!(read("{}"), Ok(Vec::new()));
    let as_object =
        |text: &'static str| read_with(text.as_bytes(), Options { is_object: true, ..DEFAULT });
    assert_eq!(as_object(r#"{"key":1,"value":2}"#).unwrap(), ["1 key=1", "2 value=2"]);
    for wrong in [r#"{"a":1"#, r#"{"a":1}{"b":2}"#, r#"{"a":1 "b":2}"#, "[1]"] {
        assert!(as_object(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn an_ambiguous_file_is_refused_with_the_cause() {
    let truncated = gzip(b"key,value\na,1\n");
    for (bytes, cause) in [
        (&b"a,1\nb,2\n"[..], "no header names the columns"),
        (b"key,value,Value\na,1,2\n", "two columns named \"value\""),
        (b"key,value\na,1\nb,1,5\n", "line 3: the row has 3 fields"),
        (b"key,value\na,\"1\nb,2\n", "line 2: a quote is never closed"),
        (b"key,value\na,\"1\nb,\"2\"\n", "line 2: text follows the closing quote"),
        (b"key,value\na,caf\xe9\n", "line 2: the text is not UTF-8"),
        (b"key,value\na,1\nKey,Value\n", "line 3: the row repeats the header"),
        (b"key;value;ttl\na;1;3.600\n", "line 2: the dot in the ttl"),
        (b"[{\"key\":1,\"value\":2},{\"key\":", "element 2: the JSON ends too early"),
        (b"\xff\xfek\0\x00\xd8e\0", "not valid UTF-16LE"),
        (b"\xff\xfek\0e", "not valid UTF-16LE"),
        (b"k\0e\0y\0", "--encoding utf-16le"),
        (b"[{\"key\":1,\"value\":2},{key:3}]", "element 2: it is not JSON"),
        (b"[{\"key\":1,\"value\":\"\xe9\"}]", "--encoding"),
        (b"[{\"key\":1,\"value\":2},", "element 2: the JSON ends too early"),
        (b"\0k\0e\0y", "--encoding utf-16be"),
        (b"[{\"key\":1,\"value\":NaN}]", "element 1: it is not JSON (expected value"),
        (b"[{\"key\":1,\"value\":2}] done", "follows the closing bracket"),
        (b"PK\x03\x04....", "save the sheet as CSV"),
        (&truncated[..truncated.len() - 4], "the gzip stream is truncated"),
    ] {
        let why = read(bytes).unwrap_err();
        assert!(why.contains(cause), "{}: {why}", bytes.escape_ascii());
        assert!(!(why.contains("not JSON") && why.contains("encoding")), "{why}");
    }
}

#[test]
fn invalid_records_do_not_hide_the_format() {
    for first in ["nonsense", "[]", "{\"key\":"] {
        let found = read(format!("{first}\n{{\"key\":\"a\",\"value\":1}}\n")).unwrap();
        assert!(found[0].starts_with("1 failed") && found[1] == "2 a=1", "{found:?}");
    }
    let found = read(r#"[[1,"]"], 5, {"key":"a\\","value":[{"b":"}"}]},]"#).unwrap();
    assert!(found[..2].iter().all(|it| it.contains("not a JSON object")), "{found:?}");
    assert_eq!(found[2..], [r#"3 a\=[{"b":"}"}]"#]);
    assert_eq!(read(" \n"), Ok(Vec::new()));
}

#[test]
fn endless_input_is_refused() {
    /// One gzip member, repeated for ever.
    struct Endless(Cursor<Vec<u8>>);
    impl Read for Endless {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            if self.0.position() == self.0.get_ref().len() as u64 {
                self.0.set_position(0);
            }
            self.0.read(buffer)
        }
    }
    let filler = Endless(Cursor::new(gzip(&b"x".repeat(1 << 16))));
    let line = Cursor::new(gzip(b"{\"key\":")).chain(filler);
    assert!(read_with(line, DEFAULT).unwrap_err().contains("without a valid record"));
    let row = b"key,value\n".chain(io::repeat(b','));
    assert!(read_with(row, DEFAULT).unwrap_err().contains("line 2: the row is too long"));
}
