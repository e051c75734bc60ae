//! Parses the table `[bounds]`.
//!
//! # `[bounds]`
//!
//! These fields shrink timeouts and tables that are fixed in a real node, so that a short run goes
//! beyond them. Requests may then fail, but no answer may be wrong. Each value is a whole number,
//! from the minimum up to the default. Half of the random seeds shrink some of them.

use peerage_core::bounds::Bound;

use super::fields::{Fields, Parser};
use crate::scenario::bounds::Bounds;

pub(super) fn read<'t>(parser: &Parser<'t>, top: &mut Fields<'t>) -> Bounds {
    let mut bounds = Bounds::default();
    if let Some(mut fields) = top.take("bounds").and_then(|it| Fields::of(parser, "[bounds]", it)) {
        for &bound in Bound::ALL {
            let given = fields.take(bound.name());
            if let Some(value) = given.and_then(|it| parser.number(it, bound.least(), bound.real()))
            {
                bounds.set(bound, value);
            }
        }
        fields.end(parser);
    }
    bounds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    #[test]
    fn a_bound_needs_a_known_name_and_a_value_in_its_range() {
        let bound = Bound::ALL[0];
        let (name, least, real) = (bound.name(), bound.least(), bound.real());
        let parse = |line: String| Scenario::from_toml(&format!("name = 'x'\n[bounds]\n{line}"));
        let scenario = parse(format!("{name} = {least}")).unwrap();
        assert_eq!(scenario.options.bounds.changed(), [(bound, least)]);
        assert_eq!(Scenario::from_toml(&scenario.to_toml()).unwrap(), scenario);
        for (line, error) in [
            (format!("{name} = {}", real + 1), format!("must be {least} to {real}")),
            (format!("{name} = '1s'"), String::from("expected a whole number")),
            (format!("{name}x = 1"), format!("did you mean `{name}`?")),
        ] {
            let errors = parse(line).unwrap_err();
            assert!(errors[0].line == 3 && errors[0].text.contains(&error), "{errors:?}");
        }
    }
}
