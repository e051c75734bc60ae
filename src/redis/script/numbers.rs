//! Prints the numbers of scripts.

/// The significant digits with which Lua prints a number.
const LUA_DIGITS: usize = 14;

/// A number as `tostring` prints it, which is C's `%.14g`.
pub(super) fn as_in_lua(number: f64) -> String {
    if is_small_integer(number) {
        return (number as i64).to_string();
    }
    if !number.is_finite() {
        let sign = if number.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    }
    let rounded = format!("{number:.*e}", LUA_DIGITS - 1);
    let (digits, exponent) = split_exponent(&rounded);
    let trimmed = |text: &str| {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
            .to_owned()
    };
    if (-4..LUA_DIGITS as i32).contains(&exponent) {
        trimmed(&format!("{number:.*}", (LUA_DIGITS as i32 - 1 - exponent) as usize))
    } else {
        format!("{}e{exponent:+03}", trimmed(digits))
    }
}

/// A number as the argument of a command or as a reply: the shortest text that reads back as it.
pub(super) fn exactly(number: f64) -> String {
    if !number.is_finite() {
        return as_in_lua(number);
    }
    let shortest = format!("{number:e}");
    let (digits, exponent) = split_exponent(&shortest);
    if (-6..21).contains(&exponent) { number.to_string() } else { format!("{digits}e{exponent:+}") }
}

/// The steps for printing a number.
pub(super) fn printing_steps(number: f64) -> usize {
    match number.abs() {
        _ if is_small_integer(number) => 16,
        1e-30..1e30 => 32,
        _ => 96,
    }
}

fn is_small_integer(number: f64) -> bool {
    number.abs() < 1e14 && (number as i64 as f64).to_bits() == number.to_bits()
}

fn split_exponent(text: &str) -> (&str, i32) {
    let (digits, exponent) = text.split_once('e').expect("it was printed with an exponent");
    (digits, exponent.parse().expect("an exponent is an integer"))
}
