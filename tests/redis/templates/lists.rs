//! The templates for lists.

/// Those that a transaction may contain.
pub(crate) const LOCAL: &[(u32, &str)] = &[
    (16, "(LPUSH|RPUSH) $list $field ($field|$field $value $field|$field $field $field|)"),
    (2, "(LPUSHX|RPUSHX) $list $field ($value|)"),
    (4, "(LPOP|RPOP) $list ($index|$index|$bad|1 1||)"),
    (2, "(LLEN $list|LINDEX $list $index|LINDEX $list $int|LINDEX $list x)"),
    (4, "(LRANGE|LRANGE|LTRIM) $list ($index|0|$int|$bad) ($index|-1|$int)"),
    (2, "LSET $list ($index|$index|$int|x) $value"),
    (2, "LINSERT $list (BEFORE|after|AFTER|FOO) $field $value"),
    (2, "LREM $list ($index|$index|$bad) $field"),
    (
        3,
        "LPOS $list $field (RANK $index|RANK x||) (COUNT $index|COUNT 0|) \
         (MAXLEN $index|FOO 1|RANK|||)",
    ),
    (3, "= LMOVE $list $list (LEFT|RIGHT) (left|RIGHT|RIGHT|FOO)"),
    (2, "= RPOPLPUSH $list $list"),
    (2, "= LMPOP (2|2|2|1|0|9) $list $list (LEFT|RIGHT) (COUNT $index|COUNT 2|COUNT 1 COUNT 1|)"),
];

/// The blocking commands, which do not wait in a transaction.
pub(crate) const BLOCKING: &[(u32, &str)] = &[
    (2, "= MULTI ; (BLPOP|BRPOP) $list ($list|) $timeout ; EXEC"),
    (1, "= MULTI ; BLMOVE $list $list (LEFT|RIGHT) (LEFT|RIGHT|FOO) $timeout ; EXEC"),
    (1, "= MULTI ; BRPOPLPUSH $list $list $timeout ; EXEC"),
    (1, "= MULTI ; BLMPOP $timeout (2|2|0|9) $list $list (LEFT|RIGHT) (COUNT $index|) ; EXEC"),
];
