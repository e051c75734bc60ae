//! Finds the values that the segments of a path select. Source: RFC 9535, section 2.

use std::cmp::Ordering;

use jsonpath_rust::parser::model::{
    Comparable, Comparison, Filter, FilterAtom, Literal, Segment, Selector, SingularQuery,
    SingularQuerySegment, Test,
};

use super::{Node, Number, Shape, quoted};
use crate::api::Fault;
use crate::redis::aborted;
use crate::redis::eval::Meter;

/// The steps for a selected value, which stand for its memory and that of its reply too.
const NODE_STEPS: u64 = 24;
/// The steps for applying a selector or a test to one value.
const TEST_STEPS: u64 = 2;

/// The evaluation of one path on one document.
pub(super) struct Selection<'a, 'm> {
    root: Node<'a>,
    meter: &'m Meter,
}

impl<'a, 'm> Selection<'a, 'm> {
    pub(super) fn in_document(
        document: &'a [u8],
        segments: &[Segment],
        meter: &'m Meter,
    ) -> Result<Vec<Node<'a>>, Fault> {
        let root = Node::root(document);
        Self { root, meter }.query(root, segments)
    }

    fn query(&self, start: Node<'a>, segments: &[Segment]) -> Result<Vec<Node<'a>>, Fault> {
        let mut nodes = vec![start];
        for segment in segments {
            self.meter.spend(TEST_STEPS)?;
            for node in std::mem::take(&mut nodes) {
                self.segment(node, segment, &mut nodes)?;
            }
        }
        Ok(nodes)
    }

    fn segment(
        &self,
        node: Node<'a>,
        segment: &Segment,
        found: &mut Vec<Node<'a>>,
    ) -> Result<(), Fault> {
        match segment {
            Segment::Selector(selector) => self.selector(node, selector, found),
            Segment::Selectors(all) => all.iter().try_for_each(|it| self.selector(node, it, found)),
            Segment::Descendant(segment) => {
                self.segment(node, segment, found)?;
                // Filters multiply the depth of a recursion, so this walk has its own stack.
                let mut open = vec![node.children(self.meter)];
                while let Some(children) = open.last_mut() {
                    if let Some(child) = children.find(|child| child.is_container()) {
                        self.segment(child, segment, found)?;
                        open.push(child.children(self.meter));
                    } else {
                        open.pop();
                    }
                }
                Ok(())
            }
        }
    }

    fn selector(
        &self,
        node: Node<'a>,
        selector: &Selector,
        found: &mut Vec<Node<'a>>,
    ) -> Result<(), Fault> {
        self.meter.spend(TEST_STEPS)?;
        let first = found.len();
        let mut add = |node| self.meter.spend(NODE_STEPS).map(|()| found.push(node));
        match *selector {
            Selector::Name(ref name) => self.member(node, name)?.map_or(Ok(()), add),
            Selector::Index(index) => node.element(index, self.meter).map_or(Ok(()), add),
            Selector::Wildcard => node.children(self.meter).try_for_each(add),
            Selector::Filter(ref filter) => node
                .children(self.meter)
                .try_for_each(|child| if self.holds(child, filter)? { add(child) } else { Ok(()) }),
            Selector::Slice(start, end, step) if node.shape() == Shape::Array => {
                let length = i64::try_from(node.children(self.meter).count()).unwrap_or(i64::MAX);
                let step = step.unwrap_or(1);
                let is_selected = slice(length, (start, end), step);
                let mut indexed = node.children(self.meter).zip(0..);
                indexed.try_for_each(
                    |(it, index)| if is_selected(index) { add(it) } else { Ok(()) },
                )?;
                if step < 0 {
                    found[first..].reverse();
                }
                Ok(())
            }
            Selector::Slice(..) => Ok(()),
        }
    }

    fn member(&self, node: Node<'a>, name: &str) -> Result<Option<Node<'a>>, Fault> {
        Ok(node.member(&self.quoted(name)?, self.meter))
    }

    fn quoted(&self, string: &str) -> Result<Vec<u8>, Fault> {
        self.meter.spend(TEST_STEPS + string.len() as u64 / 16).map(|()| quoted(string))
    }

    fn holds(&self, node: Node<'a>, filter: &Filter) -> Result<bool, Fault> {
        self.meter.spend(TEST_STEPS)?;
        match filter {
            Filter::Or(terms) | Filter::And(terms) => {
                let decisive = matches!(filter, Filter::Or(_));
                for term in terms {
                    if self.holds(node, term)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Filter::Atom(FilterAtom::Filter { expr, not }) => Ok(self.holds(node, expr)? != *not),
            Filter::Atom(FilterAtom::Test { expr, not }) => {
                let found = match &**expr {
                    Test::RelQuery(segments) => self.query(node, segments)?,
                    Test::AbsQuery(query) => self.query(self.root, &query.segments)?,
                    Test::Function(_) => return Err(no_functions()),
                };
                Ok(found.is_empty() == *not)
            }
            Filter::Atom(FilterAtom::Comparison(comparison)) => self.compare(node, comparison),
        }
    }

    fn compare(&self, node: Node<'a>, comparison: &Comparison) -> Result<bool, Fault> {
        let (Comparison::Eq(left, right)
        | Comparison::Ne(left, right)
        | Comparison::Lt(left, right)
        | Comparison::Lte(left, right)
        | Comparison::Gt(right, left)
        | Comparison::Gte(right, left)) = comparison;
        let (mut left_text, mut right_text) = (Vec::new(), Vec::new());
        let left = self.operand(node, left, &mut left_text)?;
        let right = self.operand(node, right, &mut right_text)?;
        let both = left.zip(right);
        let are_absent = left.is_none() && right.is_none();
        let is_equal = || both.map_or(are_absent, |(left, right)| left.equals(right, self.meter));
        let is_less = || {
            both.is_some_and(|(left, right)| {
                left.compare(right, self.meter) == Some(Ordering::Less)
            })
        };
        Ok(match comparison {
            Comparison::Eq(..) => is_equal(),
            Comparison::Ne(..) => !is_equal(),
            Comparison::Lt(..) | Comparison::Gt(..) => is_less(),
            Comparison::Lte(..) | Comparison::Gte(..) => is_less() || is_equal(),
        })
    }

    /// The value of one side of a comparison. That of a literal is written into `text`.
    fn operand<'t>(
        &self,
        current: Node<'a>,
        operand: &Comparable,
        text: &'t mut Vec<u8>,
    ) -> Result<Option<Node<'t>>, Fault>
    where
        'a: 't,
    {
        self.meter.spend(2 * TEST_STEPS)?;
        let (mut node, segments) = match operand {
            Comparable::SingularQuery(SingularQuery::Current(segments)) => (current, segments),
            Comparable::SingularQuery(SingularQuery::Root(segments)) => (self.root, segments),
            Comparable::Function(_) => return Err(no_functions()),
            Comparable::Literal(literal) => {
                *text = match *literal {
                    Literal::Int(integer) => integer.to_string().into(),
                    Literal::Float(float) => Number::nearest(float).to_string().into(),
                    Literal::String(ref string) => self.quoted(string)?,
                    Literal::Bool(is_true) => is_true.to_string().into(),
                    Literal::Null => b"null".into(),
                };
                return Ok(Some(Node::root(text)));
            }
        };
        for segment in segments {
            let child = match segment {
                SingularQuerySegment::Index(index) => node.element(*index, self.meter),
                SingularQuerySegment::Name(name) => self.member(node, name)?,
            };
            let Some(child) = child else { return Ok(None) };
            node = child;
        }
        Ok(Some(node))
    }
}

/// Whether a slice of an array of `length` elements includes an index.
fn slice(length: i64, (start, end): (Option<i64>, Option<i64>), step: i64) -> impl Fn(i64) -> bool {
    let (least, most) = if step < 0 { (-1, length - 1) } else { (0, length) };
    let bounded = |index: i64| (if index < 0 { length + index } else { index }).clamp(least, most);
    let (first, last) = if step < 0 { (most, least) } else { (least, most) };
    let (start, end) = (start.map_or(first, bounded), end.map_or(last, bounded));
    move |index| {
        let is_within =
            if step < 0 { end < index && index <= start } else { (start..end).contains(&index) };
        is_within && (index - start).checked_rem(step) == Some(0)
    }
}

fn no_functions() -> Fault {
    aborted(String::from("functions in a JSON path are not supported"))
}
