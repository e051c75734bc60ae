//! The expressions of `APPLY` and `FILTER`: numbers, strings, fields and operators.

use std::cmp::Ordering;

use bytes::Bytes;

use super::{Cell, Cells, cell};
use crate::limits::QUERY_DEPTH_MAX;

/// The binary operators, from those that bind loosest. A longer one comes before its beginning.
const LEVELS: [&[&str]; 6] =
    [&["||"], &["&&"], &["==", "!=", "<=", ">=", "<", ">"], &["+", "-"], &["*", "/", "%"], &["^"]];

#[derive(Debug)]
pub(crate) enum Expression {
    Constant(Cell),
    Field(String),
    Exists(Box<Self>),
    Not(Box<Self>),
    /// Operators of one level, which apply from the left.
    Chain(Box<Self>, Vec<(&'static str, Self)>),
}

struct Parser<'a> {
    rest: &'a str,
    depth: usize,
}

impl Expression {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut parser = Parser { rest: text, depth: 0 };
        let expression = parser.level(0)?;
        if parser.rest.trim().is_empty() { Ok(expression) } else { Err(parser.error()) }
    }

    /// The fields that it reads.
    pub(super) fn fields(&self) -> Vec<&str> {
        match self {
            Self::Constant(_) => Vec::new(),
            Self::Field(name) => vec![name],
            Self::Exists(inner) | Self::Not(inner) => inner.fields(),
            Self::Chain(first, rest) => {
                rest.iter().flat_map(|(_, it)| it.fields()).chain(first.fields()).collect()
            }
        }
    }

    pub(super) fn evaluate(&self, row: &Cells) -> Result<Cell, String> {
        Ok(match self {
            Self::Constant(constant) => constant.clone(),
            Self::Field(name) => cell(row, name).clone(),
            Self::Exists(inner) => flag(!matches!(inner.evaluate(row)?, Cell::Null)),
            Self::Not(inner) => flag(!inner.evaluate(row)?.is_true()),
            Self::Chain(first, rest) => {
                rest.iter().try_fold(first.evaluate(row)?, |left, (operator, right)| {
                    match (*operator, left.is_true()) {
                        ("||", true) | ("&&", false) => Ok(flag(left.is_true())),
                        ("||" | "&&", _) => Ok(flag(right.evaluate(row)?.is_true())),
                        _ => apply(&left, operator, &right.evaluate(row)?),
                    }
                })?
            }
        })
    }
}

fn apply(left: &Cell, operator: &str, right: &Cell) -> Result<Cell, String> {
    let order = || match (left.number(), right.number(), left, right) {
        (Some(a), Some(b), Cell::Number(_), _) | (Some(a), Some(b), _, Cell::Number(_)) => {
            a.partial_cmp(&b)
        }
        (.., Cell::Text(a), Cell::Text(b)) => Some(a.cmp(b)),
        _ => None,
    };
    let numbers = left.number().zip(right.number());
    Ok(match (operator, numbers) {
        ("==", _) => flag(order() == Some(Ordering::Equal)),
        ("!=", _) => flag(order() != Some(Ordering::Equal)),
        ("<=", _) => flag(order().is_some_and(Ordering::is_le)),
        (">=", _) => flag(order().is_some_and(Ordering::is_ge)),
        ("<", _) => flag(order() == Some(Ordering::Less)),
        (">", _) => flag(order() == Some(Ordering::Greater)),
        ("+", Some((a, b))) => Cell::Number(a + b),
        ("-", Some((a, b))) => Cell::Number(a - b),
        ("*", Some((a, b))) => Cell::Number(a * b),
        ("/", Some((a, b))) => Cell::Number(a / b),
        ("%", Some((a, b))) => Cell::Number(a % b),
        (_, Some((a, b))) => Cell::Number(a.powf(b)),
        (_, None) => return Err(format!("an operand of {operator} is missing or not a number")),
    })
}

fn flag(is_set: bool) -> Cell {
    Cell::Number(u8::from(is_set).into())
}

impl<'a> Parser<'a> {
    fn level(&mut self, level: usize) -> Result<Expression, String> {
        let Some(operators) = LEVELS.get(level) else { return self.operand() };
        let (first, mut rest) = (self.level(level + 1)?, Vec::new());
        while let Some(&operator) = operators.iter().find(|operator| self.take(operator)) {
            rest.push((operator, self.level(level + 1)?));
        }
        Ok(if rest.is_empty() { first } else { Expression::Chain(Box::new(first), rest) })
    }

    fn operand(&mut self) -> Result<Expression, String> {
        if self.depth >= QUERY_DEPTH_MAX {
            return Err(format!("the expression nests more than {QUERY_DEPTH_MAX} levels"));
        }
        self.depth += 1;
        let operand = if self.take("(") {
            self.group()?
        } else if self.take("exists(") {
            Expression::Exists(Box::new(self.group()?))
        } else if self.take("!") {
            Expression::Not(Box::new(self.operand()?))
        } else if self.take("-") {
            let zero = Expression::Constant(Cell::Number(0.0));
            Expression::Chain(Box::new(zero), vec![("-", self.operand()?)])
        } else if self.take("@") {
            Expression::Field(self.word().to_owned())
        } else if let Some(quote) = ["'", "\""].into_iter().find(|quote| self.take(quote)) {
            let (text, rest) = self.rest.split_once(quote).ok_or_else(|| self.error())?;
            self.rest = rest;
            Expression::Constant(Cell::Text(Bytes::copy_from_slice(text.as_bytes())))
        } else {
            self.number()?
        };
        self.depth -= 1;
        Ok(operand)
    }

    fn group(&mut self) -> Result<Expression, String> {
        let inner = self.level(0)?;
        if self.take(")") { Ok(inner) } else { Err(self.error()) }
    }

    fn number(&mut self) -> Result<Expression, String> {
        let (start, word) = (self.rest, self.word());
        if self.rest.starts_with('(') {
            return Err(format!("the function {word} is not supported"));
        }
        if word.ends_with(['e', 'E']) && (self.take("-") || self.take("+")) {
            self.word();
        }
        let number = start[..start.len() - self.rest.len()].parse();
        number.ok().map(|it| Expression::Constant(Cell::Number(it))).ok_or_else(|| self.error())
    }

    fn word(&mut self) -> &'a str {
        let rest =
            self.rest.trim_start_matches(|it: char| it.is_alphanumeric() || "_.".contains(it));
        let word = &self.rest[..self.rest.len() - rest.len()];
        self.rest = rest;
        word
    }

    fn take(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn error(&self) -> String {
        let near: String = self.rest.chars().take(32).collect();
        format!("Syntax error in an expression, before `{near}`")
    }
}
