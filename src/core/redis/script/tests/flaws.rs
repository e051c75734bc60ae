//! The flaws of Lua 5.1 and of its libraries that Redis has fixed are out of a script's reach.

use super::{run, run_within};
use crate::redis::script::check;

/// CVE-2025-46817.
#[test]
fn unpack_refuses_a_range_that_overflows() {
    for range in
        ["0, 2147483647", "'0', '2147483647'", "-2147483648, 2147483647", "1, 2^32", "1, 1/0"]
    {
        run(format!("return {{unpack({{1, 2, 3}}, {range})}}")).fails_with("too many results");
    }
    for range in ["2147483647, 2147483647", "-2147483648, -2147483648", "0/0", "1, 0/0", "2^32 + 1"]
    {
        run(format!("return {{unpack({{1, 2, 3}}, {range})}}")).fails_with("out of range");
    }
    assert_eq!(run("return {unpack({1, 2, 3}, '2', 3.9)}").text(), "2 3");
    assert_eq!(run("local t = {1} t[-2^31] = 2 return {t[-2^31], t[1]}").text(), "2 1");
}

#[test]
fn an_integer_argument_that_does_not_fit_is_an_error() {
    let calls = "select(#,1) error('x',#) tonumber('1',#) ipairs({})({},#) table.insert({},#,1) \
                 table.remove({},#) table.concat({},'',#) table.concat({},'',1,#) string.char(#) \
                 ('x'):rep(#) ('x'):gsub('x','y',#) ('x'):find('x',#) ('x'):match('x',#) \
                 math.ldexp(1,#) math.random(#) math.random(1,#) struct.unpack('b','x',#) \
                 cmsgpack.unpack_one('x',#) cmsgpack.unpack_limit('x',#)";
    for call in calls.split(' ') {
        for number in ["0/0", "1/0", "-1/0", "2^63", "'1e30'", "'-0x8000000000000000'"] {
            run(format!("return {}", call.replace('#', number))).fails_with("out of range");
        }
    }
}

/// CVE-2025-49844, CVE-2024-46981 and CVE-2015-4335.
#[test]
fn a_script_can_neither_load_code_nor_cause_a_collection() {
    for name in
        "collectgarbage gcinfo newproxy load loadstring loadfile dofile coroutine".split(' ')
    {
        run(format!("return {name}")).fails_with("nonexistent global");
    }
    assert_eq!(run("return string.dump == nil").text(), "1");
    let bytecode = mlua::Lua::new().load("return 1").into_function().unwrap().dump(false);
    run(&bytecode).fails_with("bytecode");
    run([b"#!lua\n", &bytecode[..]].concat()).fails_with("Error compiling");
    let weak = "local weak = setmetatable({{}}, {__mode = 'v', __gc = error}) \
                local s = ('x'):rep(1e4) for i = 1, 1000 do local garbage = s .. i end return \
                #weak";
    assert_eq!(run(weak).text(), "1");
}

/// CVE-2025-46818.
#[test]
fn nothing_that_a_script_changes_reaches_the_next() {
    let changes = "getmetatable('').__index = {} rawset(_G, 'left', 1) redis.call = nil \
                   string.upper = nil return {('a'):len(), getmetatable(nil), getmetatable(1)}";
    assert_eq!(run(changes).text(), "1");
    assert_eq!(
        run("return {('a'):upper(), type(redis.call), rawget(_G, 'left')}").text(),
        "A function"
    );
    for source in ["getfenv(0)", "setfenv(1, {})"] {
        run(source).fails_with("nonexistent global");
    }
    run("setmetatable('', {})").fails_with("table expected");
}

/// CVE-2025-46819.
#[test]
fn a_long_delimiter_is_compiled_or_refused() {
    let source = |level: usize| format!("return [{0}[x]{0}]", "=".repeat(level));
    assert_eq!(run(source(100_000)).text(), "x");
    assert!(run(source(3_000_000)).is_aborted_for("instructions"));
    assert!(check(source(3_000_000).as_bytes()).is_err());
}

/// CVE-2014-5461.
#[test]
fn a_function_with_many_missing_parameters_stays_within_the_stack() {
    let parameters: Vec<String> = (0..190).map(|index| format!("p{index}")).collect();
    let source = format!(
        "local function f({}, ...) if p0 == 0 then return select('#', ...) end \
         return 1 + f(p0 - 1) end return f(300)",
        parameters.join(", ")
    );
    assert_eq!(run(source).text(), "300");
}

/// CVE-2024-31449 and CVE-2020-14147.
#[test]
fn sizes_in_bit_and_struct_do_not_overflow() {
    assert_eq!(run("return bit.tohex(65535, -2147483648)").text(), "0000FFFF");
    run("return struct.pack('>I2147483648', 1)").fails_with("integral size overflow");
    run("return struct.unpack('bc0', '\\255abc')").fails_with("too short");
    run("return struct.unpack('c2147483647', 'x', 2^31)").fails_with("too short");
}

/// CVE-2022-24834, CVE-2021-32626 and CVE-2018-11218.
#[test]
fn sizes_and_depths_in_cjson_and_cmsgpack_are_bounded() {
    let huge = "local s, t = ('x'):rep(1e5), {} for i = 1, 1e5 do t[i] = s end";
    for encode in ["cjson.encode(t)", "cmsgpack.pack(t)"] {
        assert!(run_within(1_000_000, format!("{huge} return {encode}"), &[]).result.is_err());
    }
    run("return cjson.decode(('['):rep(1e5))").fails_with("too many nested");
    run("local t = {} t[1] = t return cjson.encode(t)").fails_with("excessive nesting");
    run("return cmsgpack.unpack(('\\145'):rep(1e5))").fails_with("nested too deeply");
    run("return cmsgpack.unpack('\\221\\255\\255\\255\\255')").fails_with("Missing bytes");
    run("return cmsgpack.unpack(('\\161x'):rep(1e4))").fails_with("too many results");
    run("return struct.unpack(('c'):rep(1e4), ('x'):rep(1e4))").fails_with("too many results");
    assert_eq!(run("return select('#', cmsgpack.unpack(('\\161x'):rep(7500)))").text(), "7500");
    let many = "local function f(n, ...) if n == 0 then return #cmsgpack.pack(...) end \
                return f(n - 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, ...) end return f(1000)";
    assert_eq!(run(many).text(), "10000");
}

#[test]
fn deep_nesting_is_an_error() {
    for (open, close) in
        [("(", ")"), ("{", "}"), ("-", ""), ("'a'..", ""), ("function() return ", " end")]
    {
        let open = format!("{open} ").repeat(300);
        run(format!("return {open} 1 {}", close.repeat(300))).fails_with("Error compiling");
    }
    for source in [
        "local function f() return 1 + f() end f()",
        "local t = setmetatable({}, {__index = function(t, k) return t[k] + 1 end}) return t.x",
        "local function f() table.sort({1, 2}, f) end f()",
        "local function f() assert(pcall(f)) end f()",
    ] {
        run(source).fails_with("stack overflow");
    }
    run("local function f(s) return (s:gsub('.', f)) end f('a')").fails_with("nested too deeply");
    // The deepest recursion of each kind, one on top of the other.
    let deepest = "local json = ('['):rep(200) .. (']'):rep(200) local function f(n) \
                   if n > 0 then return (('x'):gsub('x', function() return f(n - 1) end)) end \
                   return #cjson.encode(cjson.decode(json)) end return f(35)";
    assert_eq!(run(deepest).text(), "400");
}
