//! Slow work is charged for, and ordinary work is not overcharged.

use bytes::Bytes;

use super::{run, run_within};
use crate::limits::TRANSACTION_STEPS_MAX;

/// Text of 100 kB, with and without zero bytes.
const LONG: &str = "local s, z = ('1'):rep(1e5), ('\\0'):rep(1e5)";
const LIST: &str = "local t = {} for i = 1, 2^14 do t[i] = i end";
const EMPTIED: &str =
    "local t = {} for i = 1, 2^14 do t[i] = i end for i = 1, #t do t[i] = nil end";
/// 500 keys in one hash chain: both halves of each number add up to the same hash.
const CHAIN: &str = "local t, k = {} for i = 1, 500 do \
                     k = struct.unpack('d', struct.pack('I4I4', 2^31 - i, 2^30 + i)) t[k] = i end \
                     k = struct.unpack('d', struct.pack('I4I4', 2^31, 2^30))";
/// 500 strings that differ only in bytes which the hash skips.
const TWINS: &str = "local p = ('x'):rep(300) for i = 1000, 1500 do local _ = p .. i .. 'x' end";
const VARARGS: &str = "local function f(...) for _ = 1, 100 do select('#', ...) end end";
const DEEP: &str = "local t = {} for i = 1, 90 do t = setmetatable({}, {__index = t}) end";

/// A preparation, a statement that is slow after it, and the steps that it must cost at least.
const SLOW: &[(&str, &str, u64)] = &[
    (LONG, "local _ = z < z", 40_000),
    (LONG, "local _ = s <= s", 500),
    (LONG, "local _ = s .. 'x'", 2_000),
    (LONG, "local _ = s + 1", 20_000),
    (LONG, "for _ = s, 0 do end", 20_000),
    (LONG, "tonumber(s)", 20_000),
    (LONG, "math.max(1, s)", 20_000),
    (LONG, "bit.tobit(s)", 20_000),
    (LONG, "s:upper()", 20_000),
    (LONG, "s:sub(2)", 2_000),
    (LONG, "s:byte(1, '7000')", 1_000),
    (LONG, "s:find('2')", 20_000),
    (LONG, "s:gmatch('2')()", 20_000),
    (LONG, "('%q'):format(z)", 40_000),
    (LONG, "pcall(string.format, '%q%d', z)", 40_000),
    (LONG, "pcall(error, s)", 2_000),
    (LONG, "pcall(assert, false, s)", 2_000),
    (LONG, "pcall(table.concat, {1, 2, {}}, s)", 20_000),
    (LONG, "pcall(string.gsub, 'ab', '.', {a = s, b = {}})", 2_000),
    (LONG, "pcall(string.gsub, 'ab', '.', function(c) return c == 'a' and s or {} end)", 2_000),
    (LONG, "table.sort({z, z})", 40_000),
    (LONG, "redis.sha1hex(s)", 20_000),
    (LONG, "redis.pcall('nothing', s)", 1_000),
    (LONG, "cjson.encode(z)", 50_000),
    (LONG, "pcall(cjson.decode, s .. 'x')", 20_000),
    (LONG, "pcall(struct.unpack, 's', s)", 2_000),
    ("", "(''):rep('1e6')", 100_000),
    ("", "table.insert({}, '-10000', 1)", 10_000),
    ("", "('%99.99f'):format(1e308)", 200),
    ("", "math.fmod(1e308, 1e-308)", 100),
    (LIST, "table.insert(t, '1', 0) t[#t] = nil", 4_000),
    (LIST, "t[#t + 1] = table.remove(t, '1')", 4_000),
    (LIST, "unpack(t, 1, 7000)", 4_000),
    (LIST, "table.maxn(t)", 10_000),
    (LIST, "table.foreach(t, function() end)", 10_000),
    (EMPTIED, "next(t)", 2_000),
    (EMPTIED, "cjson.encode(t)", 2_000),
    (CHAIN, "local _ = t[k]", 200),
    (CHAIN, "rawget(t, k)", 200),
    (TWINS, "local _ = p .. '2000x'", 400),
    (TWINS, "(p .. '2000xy'):sub(1, -2)", 400),
    (DEEP, "local _ = t.missing", 100),
    (VARARGS, "f(('x'):rep(7000):byte(1, -1))", 100_000),
];

#[test]
fn one_slow_operation_costs_many_steps() {
    for &(preparation, statement, least) in SLOW {
        let steps = |rounds: u64| {
            let run = run(format!("{preparation} for round = 1, {rounds} do {statement} end"));
            assert_eq!(run.text(), "Null", "{statement}");
            run.steps
        };
        let each = (steps(3) - steps(1)) / 2;
        assert!(each >= least, "{statement} costs {each} steps");
    }
}

#[test]
fn a_rehash_is_paid_for_before_it_happens() {
    let steps = |source: &str| run(format!("{LIST} {source}")).steps;
    let churn = "for i = 1, 20 do t[i + 0.5] = 1 t[i + 0.25] = 1 t[i + 0.5] = nil t[i + 0.25] = \
                 nil t[-i] = 1 end";
    assert!(steps(churn) - steps("") > 4 * 8_000);
    // These keys are spread over 4,096 nodes, and all collide in 8,192.
    let spread = |count: usize| {
        let key = "struct.unpack('d', struct.pack('I4I4', 8191 * i, 2^30))";
        run(format!("local t = {{}} for i = 1, {count} do t[{key}] = i end")).steps
    };
    assert!(spread(4_097) - spread(4_096) > 4_000 * 4_000 / 5);
}

#[test]
fn no_way_of_catching_errors_survives_an_abort() {
    for source in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "xpcall(function() while true do end end, function() while true do end end)",
        "xpcall(error, function() while true do end end)",
        "pcall(string.rep, 'x', 1e9) return 1",
        "return pcall(string.rep, 'x', 1e9)",
        "table.sort({1, 2, 3}, function() pcall(string.rep, 'x', 1e9) end)",
        "local function f() return f() end f()",
        "while true do pcall(cjson.decode, '') end",
        "return ('a'):rep(500):find('.-.-.-.-b')",
        "local t = {} for i = 1, 40 do t = {t, t} end return t",
        "local t = {} for i = 1, 15 do t = {t, t, t, t} end return cmsgpack.pack(t)",
    ] {
        assert!(run_within(100_000, source, &[]).is_aborted_for("instructions"), "{source}");
    }
    let doubling = "local s = 'x' pcall(function() while true do s = s .. s end end) return 1";
    assert!(run(doubling).is_aborted_for("memory"));
}

#[test]
fn source_that_is_slow_to_compile_is_refused_first() {
    let distinct: Vec<String> = (0..30_000).map(|index| format!("{index}.5")).collect();
    let nested = "local a local function f() ".repeat(150);
    for source in [
        format!("local a return a{}", " or a".repeat(30_000)),
        format!("while true do {} end", "if a then break end ".repeat(30_000)),
        format!("return {{{}}}", distinct.join(",")),
        format!("{nested} return {{{}}} {}", "x,".repeat(30_000), "end ".repeat(150)),
    ] {
        assert!(run(&source).is_aborted_for("instructions"), "{}", &source[..30]);
    }
    let words = format!("a or b {}", distinct.join(" or "));
    let source = format!("--[=[ ]] {words} ]=] return #'\\'{words}' > 0 -- {words}");
    assert_eq!(run(source).text(), "1", "comments and strings hold no tokens");
}

/// Each loop runs over 5,000 members within a tenth of the limit, next to a value of 500 kB.
#[test]
fn ordinary_loops_leave_room_for_fifty_thousand_members() {
    let mut arguments: Vec<Bytes> =
        (0..5_000).map(|it| (it * 7_919 % 5_000).to_string().into()).collect();
    arguments.push(vec![b'x'; 500_000].into());
    for body in [
        "if tonumber(m) > 0 and m < 'z' then n = n + 1 end",
        "t[#t + 1] = 'member:' .. m .. ':' .. i",
        "t[m] = (t[m] or 0) + 1",
        "table.insert(t, string.format('%s=%d', m, i))",
        "if m:sub(1, 1) == '1' or m:match('^(%d)%d$') then n = n + #m:gsub('1', '2') end",
        "n = n + redis.call('sismember', KEYS[1], m)",
        "redis.call('hset', KEYS[1], m, i)",
        "t[i] = cjson.decode(cjson.encode({id = m})).id",
        "t[i] = m if i == #members then table.sort(t) n = #table.concat(t, ',') end",
        "n = bit.bxor(n, big:byte(i))",
    ] {
        let fill =
            if body.contains("hset") { "" } else { "redis.call('sadd', KEYS[1], unpack(ARGV))" };
        let source = format!(
            "local big, t, n = table.remove(ARGV), {{}}, 0 {fill} local members = ARGV \
             for i, m in ipairs(members) do {body} end return 1"
        );
        let run = run_within(TRANSACTION_STEPS_MAX / 10, source, &arguments);
        assert_eq!(run.text(), "1", "{body}");
    }
}
