//! Templates for bitmaps, cardinality estimates, COPY, OBJECT and MEMORY.

/// PFCOUNT changes the header of a value in Redis, so each HyperLogLog is deleted before another
/// template could read its bytes. OBJECT and MEMORY describe the server, except for absent keys.
pub(crate) const LOCAL: &[(u32, &str)] = &[
    (4, "SETBIT $key ($index|7|22|100|x|4294967296) (0|1|1|1|2)"),
    (2, "GETBIT $key ($index|9|4294967295|4294967296|x)"),
    (2, "BITCOUNT $key ($index $index|$index $int BIT|$index $index byte|$index|0 $bad|0 1 x|)"),
    (2, "BITPOS $key (0|0|1|1|2|x) ($index|$index $index|$index $int BIT|$bad 1|0 1 x|)"),
    (3, "= BITOP (AND|OR|XOR|NOT|x) $key $key ($key|$key $key|)"),
    (
        4,
        "BITFIELD $key (OVERFLOW SAT|OVERFLOW FAIL|OVERFLOW WRAP|OVERFLOW x||) (SET|INCRBY) \
         (u1|i5|u8|i16|u63|i64|u64) (0|3|#1|#2|-1) ($index|1000|9223372036854775807|x) \
         (GET i8 4|INCRBY u4 #3 9|GET|)",
    ),
    (2, "(BITFIELD|BITFIELD_RO) $key (GET u8 $index|GET i64 #1 GET u3 2|GET i0 0|SET u8 0 1|)"),
    (
        3,
        "= PFADD {t}h1 ($value $field|$field|) ; PFADD {t}h2 $field $value ; PFADD {t}h2 $field ; \
         PFMERGE {t}h1 ({t}h2|{t}h2 {t}h3|) ; GET {t}h1 ; PFCOUNT {t}h1 ({t}h2|{t}h3|) ; \
         DEL {t}h1 {t}h2",
    ),
    (1, "= (SET $key $value|SADD $key a) ; (PFCOUNT $key|PFCOUNT {t}h1 $key)"),
    (1, "= SET {t}h1 $value ; (PFADD {t}h1 a|PFMERGE {t}h2 {t}h1) ; DEL {t}h1"),
    (4, "= COPY $key $key (REPLACE|REPLACE|DB 1|DB 1 REPLACE|DB 16|DB x|DB|FOO|||)"),
    (3, "MOVE ($key|$list|$zset) (1|1|1|0|16|x)"),
    (1, "OBJECT (ENCODING|REFCOUNT|IDLETIME|FREQ) {t}absent"),
    (1, "MEMORY USAGE {t}absent (SAMPLES $index|SAMPLES|FOO 1|)"),
];

/// A wrong subcommand is refused before it is queued.
pub(crate) const OTHERS: &[(u32, &str)] =
    &[(1, "MULTI ; SET $key $value ; (OBJECT x $key|OBJECT ENCODING|MEMORY USAGE) ; EXEC")];
