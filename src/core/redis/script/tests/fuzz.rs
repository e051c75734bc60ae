//! Seeded fuzzing of the sandbox: every function with hostile arguments, and damaged source.
//! `PEERAGE_FULL=1` runs the long form, and `PEERAGE_TEST_SEED` draws other inputs.

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;

use super::{Run, run, run_within};
use crate::fuzz::{self, mutate};
use crate::redis::Value;

const STEPS: u64 = 200_000;

/// Lua expressions, separated by spaces. `ARGV` holds random bytes.
const VALUES: &str = "nil true false 0 -0 1 -1 2 3 0.5 -1.5 16 37 255 256 7999 8000 1e5 2^31-2 \
    2^31-1 2^31 -2^31 -2^31+2 2^32 2^53 2^63 -2^63 2^64 1e308 5e-324 1/0 -1/0 0/0 '' '0' '1' '-1' \
    '#' 'x' '2147483647' '-2147483648' '1e400' 'nan' '0x7fffffff' '\\0' long digits list holes \
    map cycle proxy {} {{}} {''} type error pcall string.rep next grow cjson.null _G string \
    KEYS[1] 'get' 'set' 'sadd' 'srandmember' 'setrange' 'incrbyfloat' '%' '%1' '%0%0' '.-' \
    '(.*)(.*)' '()' '[' '%b()' '%f[%w]' '^' '%s' '%d' '%q' '%c' '%99.99f' '%5s%x' '>I2' '!4bi8' \
    'c0' 'bc0' 's' 'i33' 'i0' ARGV[1] ARGV[1] ARGV[2] ARGV[2] ARGV[3] ARGV[3]";

const VARIABLES: &str = "local long, digits = ('ab('):rep(3000), ('9'):rep(400) \
    local list, holes, map, cycle = {3, 1, 2}, {1, nil, 3, [2^30] = 4}, {a = 1, [0.5] = 'b'}, {} \
    cycle[1], cycle.err, cycle.map = cycle, cycle, cycle \
    local function grow(...) list[#list + 1] = #list return ... end \
    local proxy = setmetatable({}, {__index = grow, __newindex = grow, __call = grow, \
    __concat = grow, __lt = grow, __le = grow, __add = grow, __tostring = grow}) ";

/// Inputs for the functions that parse, to be damaged.
const SAMPLES: [&[u8]; 6] = [
    br#"{"a":[1,-2.5e3,true,null,"\u00e9\ud83d\ude00\n"],"b":{"c":0x1f}}"#,
    b"\x82\xa1a\x93\x01\xcb\x40\x04\0\0\0\0\0\0\xc0\xd9\x01b\xde\0\x01\xd1\xff\0\xdc\0\x01\xc3",
    b">!4bHi3c2Bc0sxdfL",
    b"^(%a+)[%d_-]*%b()%f[^%z](.-)%1?()$",
    b"%5.2f %-3s %q %x %c %% %e",
    b"the (quick) fox_12 the\0",
];

fn statement(random: &mut Xoshiro256PlusPlus, functions: &[&str]) -> String {
    let values: Vec<&str> = VALUES.split_whitespace().collect();
    let (kind, count) = (random.random_range(0..10), random.random_range(0..5));
    let function = functions.choose(random).unwrap();
    let operator = ["..", "<", "<=", "+", "^", "%", "=="].choose(random).unwrap();
    let [a, b, c, d] = [(); 4].map(|()| *values.choose(random).unwrap());
    let body = match kind {
        0 => format!("return ({a}) {operator} ({b}) {operator} ({c})"),
        1 => format!("local t = {a} t[{b}] = {c} return t[{d}], #t"),
        2 => format!("for _ in {function}({a}, {b}) do end"),
        _ => format!("return {function}({})", [a, b, c, d][..count].join(", ")),
    };
    format!("last = select(2, pcall(function() {body} end)) ")
}

/// An abort must be one that the documentation names.
fn check(run: &Run, source: &[u8]) {
    let reasons = ["instructions", "memory", "nested", "complex", "declare", "support", "limit"];
    let is_known = run.result.is_ok() || reasons.iter().any(|reason| run.is_aborted_for(reason));
    assert!(is_known, "{}: {}", source.escape_ascii(), run.text());
}

#[test]
fn every_function_survives_hostile_arguments() {
    let names = run("local names = {} for name, value in pairs(_G) do \
        if type(value) == 'function' then names[#names + 1] = name \
        elseif value ~= _G and type(value) == 'table' then for field, it in pairs(value) do \
        if type(it) == 'function' then names[#names + 1] = name .. '.' .. field end end end end \
        table.sort(names) return names")
    .text();
    let functions: Vec<&str> = names.split(' ').collect();
    assert!(functions.len() > 90, "{names}");
    let (mut random, rounds) = fuzz::start(300, 100_000);
    let mut finished = 0;
    for _ in 0..rounds {
        let statements: String = (0..12).map(|_| statement(&mut random, &functions)).collect();
        let source = format!("{VARIABLES} local last {statements} return {{1, last}}");
        let arguments = [(); 3].map(|()| Bytes::from(mutate(&mut random, &SAMPLES)));
        let run = run_within(STEPS, &source, &arguments);
        check(&run, source.as_bytes());
        finished += usize::from(matches!(run.result, Ok(Value::Array(_))));
    }
    assert!(finished > rounds / 2, "only {finished} scripts ran to their end");
}

#[test]
fn the_parsers_of_the_library_survive_damaged_input() {
    let source = "local a, b = ARGV[1], ARGV[2] \
        for _, f in ipairs({cjson.decode, cmsgpack.unpack, struct.size, tonumber}) do pcall(f, a) \
        end for _, f in ipairs({struct.unpack, struct.pack, string.format, string.find, \
        string.gsub}) do pcall(f, a, b, 1) pcall(f, b, a, b) end \
        return cjson.decode(cjson.encode({a}))[1] == a and cmsgpack.unpack(cmsgpack.pack(a)) == a";
    let (mut random, rounds) = fuzz::start(300, 100_000);
    for _ in 0..rounds {
        let arguments = [(); 2].map(|()| Bytes::from(mutate(&mut random, &SAMPLES)));
        let run = run_within(STEPS, source, &arguments);
        check(&run, &arguments.join(&b" and "[..]));
        assert!(run.text() == "1" || run.result.is_err(), "{arguments:?}");
    }
}

#[test]
fn damaged_source_gets_a_reply() {
    let samples: [&[u8]; 3] = [
        b"#!lua flags=no-writes\nlocal t = {1, 2.5e3, 'a\\65\\n', [==[x]]y]==], n = 0x1f} return t",
        b"local function f(a, ...) --[[ c ]] if a > 3 then return ... end return f(a + 1, a, ...) \
          end return {f(1)} -- end",
        b"for i = 1, 3 do repeat local s = i .. 'x' until #s > 1 and not (i < 0 or i == 9) end",
    ];
    let (mut random, rounds) = fuzz::start(300, 100_000);
    for _ in 0..rounds {
        let source = mutate(&mut random, &samples);
        check(&run_within(STEPS, &source, &[]), &source);
    }
}
