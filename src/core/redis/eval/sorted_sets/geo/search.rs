//! GEOSEARCH, GEORADIUS and their variants.

use std::ops::Range;

use super::nearest::{Nearest, ranks_in};
use super::sphere::{Point, Shape};
use super::{POINT_STEPS, access, distance_reply, point_at, point_reply, unit_at};
use crate::api::collection::Kind::SortedSet;
use crate::api::collection::Score;
use crate::api::collection::sorted_set::{BY_SCORE, Member};
use crate::redis::eval::{Cursor, Keyspace, Meter, Outcome};
use crate::redis::numbers::double;
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// The members that are read at a time, so that ANY can stop early.
const SLICE_MEMBERS: usize = 256;

/// Finds the position of a member.
type Locate<'a> = &'a mut dyn FnMut(&[u8]) -> Result<Point, Refusal>;

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a word of the command")]
struct Query {
    /// With whether it is that of a member.
    centre: Option<(Point, bool)>,
    shape: Option<Shape>,
    unit: f64,
    count: Option<usize>,
    is_descending: Option<bool>,
    takes_any: bool,
    has_distance: bool,
    has_hash: bool,
    has_position: bool,
    stores_distance: bool,
    store_at: Option<usize>,
}

pub(super) fn destination(arguments: Arguments<'_>) -> Range<usize> {
    let query = Query::parse(arguments, &mut |_| Ok(Point::default()));
    query.ok().and_then(|it| it.store_at).map_or(0..0, |at| at..at + 1)
}

pub(super) fn search(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let source = arguments.key(1 + usize::from(arguments.is(0, "geosearchstore")))?;
    let meter = keyspace.meter();
    let (mut found, query) = keyspace.open(&source, SortedSet, |set| {
        let query = Query::parse(arguments, &mut |name| match access::score(set, name)? {
            None if set.exists() => Err(error("could not decode requested zset member")),
            score => Ok(score.map(Point::of).unwrap_or_default()),
        })?;
        Ok((query.find(set, &meter)?, query))
    })?;
    if query.is_descending == Some(true) {
        found.sort_by(|left, right| right.1.total_cmp(&left.1));
    } else if query.is_descending.is_some() {
        found.sort_by(|left, right| left.1.total_cmp(&right.1));
    }
    let found = found.into_iter().take(query.count.unwrap_or(usize::MAX));
    let Some(index) = query.store_at else {
        return Ok(Value::Array(found.map(|it| query.reply(it)).collect()));
    };
    let stored = |(member, distance): (Member, f64)| {
        let score = Score::new(distance).filter(|_| query.stores_distance).unwrap_or(member.score);
        Member { score, ..member }
    };
    access::replace(keyspace, &arguments.key(index)?, &found.map(stored).collect::<Vec<_>>())
}

impl Query {
    fn parse(arguments: Arguments<'_>, locate: Locate<'_>) -> Result<Self, Refusal> {
        let (mut query, name) = (Self::default(), arguments.at(0).to_ascii_lowercase());
        let (is_search, mut index) = (name.starts_with(b"geosearch"), 2);
        if name == b"geosearchstore" {
            (query.store_at, index) = (Some(1), 3);
        } else if !is_search {
            index +=
                query.take_centre(arguments, index, name.starts_with(b"georadiusby"), locate)?;
            index += query.take_circle(arguments, index)?;
        }
        while index < arguments.len() {
            let word = arguments.at(index).to_ascii_lowercase();
            index += 1;
            let (is_member, shape) = (query.centre.map(|it| it.1), query.shape);
            match (&word[..], arguments.len() - index) {
                (b"withdist", _) => query.has_distance = true,
                (b"withhash", _) => query.has_hash = true,
                (b"withcoord", _) => query.has_position = true,
                (b"any", _) => query.takes_any = true,
                (b"asc" | b"desc", _) => query.is_descending = Some(word == b"desc"),
                (b"count", 1..) => {
                    let count =
                        usize::try_from(arguments.integer(index)?).ok().filter(|&it| it > 0);
                    query.count = Some(count.ok_or_else(|| error("COUNT must be > 0"))?);
                    index += 1;
                }
                (b"store" | b"storedist", 1..) if !is_search && !name.ends_with(b"_ro") => {
                    (query.store_at, query.stores_distance) = (Some(index), word == b"storedist");
                    index += 1;
                }
                _ if !is_search => return Err(syntax_error()),
                (b"storedist", _) if query.store_at.is_some() => query.stores_distance = true,
                (b"frommember", 1..) if is_member != Some(false) => {
                    index += query.take_centre(arguments, index, true, locate)?;
                }
                (b"fromlonlat", 2..) if is_member != Some(true) => {
                    index += query.take_centre(arguments, index, false, locate)?;
                }
                (b"byradius", 2..) if !matches!(shape, Some(Shape::Box { .. })) => {
                    index += query.take_circle(arguments, index)?;
                }
                (b"bybox", 3..) if !matches!(shape, Some(Shape::Circle { .. })) => {
                    index += query.take_box(arguments, index)?;
                }
                _ => return Err(syntax_error()),
            }
        }
        query.check(&arguments.shown(0, name.len())).map(|()| query)
    }

    fn check(&self, name: &str) -> Result<(), Refusal> {
        Err(error(&if let Some(index) = self.store_at.filter(|_| self.has_details()) {
            let what = if index == 1 { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            format!("{what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
        } else if self.centre.is_none() {
            format!("exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}")
        } else if self.shape.is_none() {
            format!("exactly one of BYRADIUS and BYBOX can be specified for {name}")
        } else if self.takes_any && self.count.is_none() {
            String::from("the ANY argument requires COUNT argument")
        } else {
            return Ok(());
        }))
    }

    /// This and the next two return the number of arguments that they have taken.
    fn take_centre(
        &mut self,
        arguments: Arguments<'_>,
        index: usize,
        is_member: bool,
        locate: Locate<'_>,
    ) -> Result<usize, Refusal> {
        let point =
            if is_member { locate(arguments.at(index)) } else { point_at(arguments, index) };
        self.centre = Some((point?, is_member));
        Ok(if is_member { 1 } else { 2 })
    }

    fn take_circle(&mut self, arguments: Arguments<'_>, index: usize) -> Result<usize, Refusal> {
        let radius = length_at(arguments, index, "radius")?;
        if radius < 0.0 {
            return Err(error("radius cannot be negative"));
        }
        self.unit = unit_at(arguments, index + 1)?;
        self.shape = Some(Shape::Circle { radius: radius * self.unit });
        Ok(2)
    }

    fn take_box(&mut self, arguments: Arguments<'_>, index: usize) -> Result<usize, Refusal> {
        let width = length_at(arguments, index, "width")?;
        let height = length_at(arguments, index + 1, "height")?;
        if width.min(height) < 0.0 {
            return Err(error("height or width cannot be negative"));
        }
        self.unit = unit_at(arguments, index + 2)?;
        self.shape = Some(Shape::Box { width: width * self.unit, height: height * self.unit });
        Ok(3)
    }

    /// The members in the area, each with its distance from the centre.
    fn find(&self, set: &mut Cursor<'_>, meter: &Meter) -> Result<Vec<(Member, f64)>, Refusal> {
        let ((centre, _), shape) = self.centre.zip(self.shape).expect("the query was checked");
        if let Some(count) = self.count.filter(|_| !self.takes_any) {
            let nearest = Nearest::new(centre, shape, self.is_descending == Some(true));
            let found = nearest.take(set, count)?.into_iter();
            return Ok(found.map(|(member, metres)| (member, metres / self.unit)).collect());
        }
        let mut found = Vec::new();
        for cell in shape.cover(centre) {
            let Range { start, end } = ranks_in(set, cell)?;
            for first in (start..end).step_by(SLICE_MEMBERS) {
                for member in access::range(set, BY_SCORE, first..end.min(first + SLICE_MEMBERS))? {
                    meter.spend(POINT_STEPS)?;
                    let point = Point::of(member.score);
                    if shape.contains(centre, point) {
                        found.push((member, centre.distance(point) / self.unit));
                    }
                    if self.takes_any && self.count == Some(found.len()) {
                        return Ok(found);
                    }
                }
            }
        }
        Ok(found)
    }

    fn has_details(&self) -> bool {
        self.has_distance || self.has_hash || self.has_position
    }

    #[expect(clippy::cast_possible_truncation, reason = "a geohash is an integer")]
    fn reply(&self, (Member { name, score }, distance): (Member, f64)) -> Value {
        if !self.has_details() {
            return Value::Bulk(name);
        }
        let mut items = vec![Value::Bulk(name)];
        items.extend(self.has_distance.then(|| distance_reply(distance)));
        items.extend(self.has_hash.then(|| Value::Integer(score.number() as i64)));
        items.extend(self.has_position.then(|| point_reply(Point::of(score))));
        Value::Array(items)
    }
}

fn length_at(arguments: Arguments<'_>, index: usize, what: &str) -> Result<f64, Refusal> {
    let length = double::parse_score(arguments.at(index)).map(Score::number);
    length.ok_or_else(|| error(&format!("need numeric {what}")))
}
