//! Constructed RDB files, for the tests of the reader and as seeds of `tests/fuzz/`.

/// Records that no server of the tests writes, each with what is read of it.
pub(super) const RECORDS: [(&[u8], &str); 9] = [
    (b"\x09\x01z\x14\x02\x01a\x01\x02x??\xfe\x01\0\0\0b\x03\0Ada\xff", r#"z={"a":"x","b":"Ada"}"#),
    (b"\xf2\x05\x02\x01a\x01b\x20\x01h\x05\x01x\x01y", r#"h={"a":"x","b":"y"}"#),
    (b"\xf2\x06\x01\x01a\x1e\x01h\x0c\x0c\0\0\0\x02\0\x06\x01\x81x\x02\xff", r#"h={"a":"x"}"#),
    (b"\x1d\x01h\x01\x01\x01a\x0c\x0c\0\0\0\x02\0\x09\x01\x81x\x02\xff", r#"h={"a":"x"}"#),
    (b"\x1f\x01h\0\x0a\x0a\0\0\0\x01\0\x81a\x02\xff\x01x", r#"h={"a":"x"}"#),
    (
        b"\xf3\x01name\x02\x07\0\0\x01k\x01v",
        "k=v|k: the key is copied without the metadata of modules",
    ),
    (b"\x1c\x01r\x02\x01\x04\0\x03\x01a\x04\x01\x07\0\0\0\0\0\0\0", "r: Peerage has no type array"),
    (b"\x18\x01h\x05\0\0\0\0\0\0\0\x02\x01\x01a\x01x\0\x01b\x01y", r#"h={"b":"y"}"#),
    (b"\x16\x01h\x01\x01a\x01x\x05\0\0\0\0\0\0\0", ""),
];
/// A file of Valkey, which was receiving slot 3300, that of the key `b`.
pub(super) const ARRIVING: &[u8] =
    b"VALKEY080\xf3\x01j\x01\x4c\xe4\x4c\xe4\0\x01b\x01v\0\x01a\x01v\xff\0\0\0\0\0\0\0\0";

pub(super) fn file_of(records: &[u8]) -> Vec<u8> {
    [b"REDIS0015", records, b"\xff\0\0\0\0\0\0\0\0"].concat()
}
