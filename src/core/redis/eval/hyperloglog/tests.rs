//! Large and damaged sketches, which the differential test does not reach. The expected values are
//! those of Redis 7.0.15.

use bytes::Bytes;
use rand::RngExt;

use super::{Encoded, Sketch};
use crate::fuzz::{self, mutate};

/// The value after `PFADD key a b c`.
const THREE: &[u8] =
    b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x60\xf3\x80\x50\xb1\x84\x4b\xfb\x80\x42\x5a";

fn encoded(value: &[u8]) -> Encoded {
    Encoded::new(Bytes::copy_from_slice(value)).unwrap()
}

#[test]
fn a_value_has_the_bytes_of_redis_and_its_cached_count_is_used() {
    let mut sketch = Sketch::new();
    assert_eq!([b"a", b"b", b"a", b"c"].map(|it| sketch.add(it)), [true, true, false, true]);
    assert_eq!(sketch.encode(), THREE);
    assert_eq!(encoded(THREE).count().unwrap(), 3);
    let cached = [&THREE[..8], &7_u64.to_le_bytes(), &THREE[16..]].concat();
    assert_eq!(encoded(&cached).count().unwrap(), 7);
}

#[test]
fn lengths_and_counts_are_those_of_redis() {
    for (elements, bytes, count) in [(10, 48, 10), (1_000, 1_910, 1_003), (20_000, 12_304, 19_988)]
    {
        let mut sketch = Sketch::new();
        for number in 0..elements {
            sketch.add(format!("element {number}").as_bytes());
        }
        let value = sketch.encode();
        assert_eq!((value.len(), encoded(&value).count().unwrap()), (bytes, count));
    }
}

#[test]
fn any_dense_registers_survive_encoding() {
    let (mut random, _) = fuzz::start(1, 1);
    let mut value = b"HYLL\0\0\0\0\0\0\0\0\0\0\0\x80".to_vec();
    value.resize_with(12_304, || random.random());
    assert_eq!(encoded(&value).decode().unwrap().encode(), value);
    for byte in [0, u8::MAX] {
        value[16..].fill(byte);
        assert_eq!(encoded(&value).count().unwrap() == 0, byte == 0);
    }
}

#[test]
fn a_damaged_value_is_refused_or_read_as_some_sketch() {
    assert!(encoded(&THREE[..THREE.len() - 1]).decode().is_err());
    assert!(encoded(&[THREE, b"\0"].concat()).decode().is_err());
    let (mut random, rounds) = fuzz::start(1_000, 200_000);
    for _ in 0..rounds {
        let value = Encoded::new(mutate(&mut random, &[THREE]).into());
        if let Ok(sketch) = value.and_then(|value| value.decode()) {
            assert_eq!(encoded(&sketch.encode()).count().unwrap(), sketch.count());
        }
    }
}
