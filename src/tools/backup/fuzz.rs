//! Seeded fuzzing of the reader of backups, with checksums that pass.

use rand::RngExt;

use super::file::{FrameWriter, Kind};
use super::keys;
use super::verify::{Block, Reader};
use crate::fuzz::{self, mutate};

const FRAMES: [(Kind, &[u8]); 4] = [
    (Kind::Header, br#"{"version":"0.1.0","cluster":"c","started_ms":1700000000000}"#),
    (Kind::Bucket, br#"{"name":"db1","settings":null}"#),
    (
        Kind::Bucket,
        br#"{"name":"b","settings":{"level":"one","r":1,"w":null,"view":"winner","search":"off",
        "value_bytes_max":9,"linearizable":true,"rules":[{"prefix":"p","merge":"max"}],
        "language":"english","embedder":"none"}}"#,
    ),
    (Kind::Keys, b"\x01k\0\0\x01v\x02\0\0\x01v\x03set\xac\x02\x02[]\x00\x04hash\0\x02{}\0"),
];

#[test]
fn a_backup_with_corrupt_frames_is_read_or_refused() {
    let (mut random, rounds) = fuzz::start(2_000, 300_000);
    let mut intact = 0;
    for _ in 0..rounds {
        let (mut file, damaged) = (Vec::new(), random.random_range(0..=FRAMES.len()));
        let mut writer = FrameWriter::new(&mut file).unwrap();
        for (index, (kind, payload)) in FRAMES.into_iter().enumerate() {
            let payload =
                if index == damaged { mutate(&mut random, &[payload]) } else { payload.into() };
            writer.write(kind, &payload).unwrap();
        }
        writer.finish().unwrap();
        if damaged == FRAMES.len() {
            file = mutate(&mut random, &[file]);
        }
        let Ok(mut reader) = Reader::new(&file[..]) else { continue };
        while let Ok(Some(Block { records, .. })) = reader.next() {
            assert_eq!(keys::decode(&keys::encode(&records)), Some(records));
            intact += 1;
        }
        assert!(reader.contents.summary().contains(" from cluster "));
    }
    assert!(intact > rounds / 10, "only {intact} files reached their keys");
}
