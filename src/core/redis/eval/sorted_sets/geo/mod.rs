//! The geospatial commands. An index is a sorted set whose scores are geohashes.

mod nearest;
mod search;
mod sphere;

use super::access;
use crate::api::Rejection;
use crate::api::collection::Kind::SortedSet;
use crate::api::collection::sorted_set::Member;
use crate::redis::commands::{Command, read, write};
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::numbers::double;
use crate::redis::{Arguments, Refusal, Type, Value, error, syntax_error};
use search::{destination, search};
use sphere::Point;

const AROUND_POINT: &str = "key longitude latitude radius M|KM|FT|MI [option ...]";
const AROUND_MEMBER: &str = "key member radius M|KM|FT|MI [option ...]";

/// The steps for calculating with one position, or for printing it.
const POINT_STEPS: u64 = 64;

pub(in crate::redis) const COMMANDS: &[Command] = &[
    write("geoadd", -5, add).says(
        "key [NX|XX] [CH] longitude latitude member [longitude latitude member ...]",
        "adds members or changes their positions",
    ),
    read("geodist", -4, distance)
        .says("key member1 member2 [M|KM|FT|MI]", "returns the distance between two members"),
    read("geohash", -2, hashes).says("key [member ...]", "returns the geohashes of members"),
    read("geopos", -2, positions).says("key [member ...]", "returns the positions of members"),
    write("georadius", -6, search)
        .found_keys(destination)
        .keys(1, 1, 1)
        .says(AROUND_POINT, "returns or stores the members near a position"),
    read("georadius_ro", -6, search).says(AROUND_POINT, "returns the members near a position"),
    write("georadiusbymember", -5, search)
        .found_keys(destination)
        .keys(1, 1, 1)
        .says(AROUND_MEMBER, "returns or stores the members near a member"),
    read("georadiusbymember_ro", -5, search)
        .says(AROUND_MEMBER, "returns the members near a member"),
    read("geosearch", -7, search).says(
        "key FROMMEMBER|FROMLONLAT centre BYRADIUS|BYBOX size M|KM|FT|MI [option ...]",
        "returns the members in a circle or a box",
    ),
    write("geosearchstore", -8, search).keys(1, 2, 1).says(
        "destination key FROMMEMBER|FROMLONLAT centre BYRADIUS|BYBOX size M|KM|FT|MI [option ...]",
        "stores the result of GEOSEARCH",
    ),
];

fn add(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    const OPTIONS: [&str; 3] = ["nx", "xx", "ch"];
    let is_option = |index: &usize| OPTIONS.iter().any(|word| arguments.is(*index, word));
    let first = 2 + (2..arguments.len()).take_while(is_option).count();
    let [only_new, only_existing, counts_changes] =
        OPTIONS.map(|word| (2..first).any(|index| arguments.is(index, word)));
    let words = arguments.len() - first;
    if words == 0 || !words.is_multiple_of(3) || only_new && only_existing {
        return Err(syntax_error());
    }
    let mut members = Vec::new();
    for index in (first..arguments.len()).step_by(3) {
        keyspace.meter().spend(POINT_STEPS)?;
        members.push(Member {
            name: arguments.bytes(index + 2),
            score: point_at(arguments, index)?.score(),
        });
    }
    keyspace.open(&keyspace.key_of(arguments)?, SortedSet, |set| {
        let mut count = 0;
        for member in members {
            let old = access::score(set, &member.name)?;
            if old.map_or(!only_existing, |old| !only_new && old != member.score) {
                access::insert(set, &member.name, member.score)?;
                count += usize::from(old.is_none() || counts_changes);
            }
        }
        Ok(Value::count(count))
    })
}

fn distance(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let unit = match arguments.len() {
        4 => 1.0,
        5 => unit_at(arguments, 4)?,
        _ => return Err(syntax_error()),
    };
    let [Some(from), Some(to), ..] = points(keyspace, arguments)?[..] else {
        return Ok(Value::Null);
    };
    Ok(distance_reply(from.distance(to) / unit))
}

fn hashes(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let reply =
        |point: Option<Point>| point.map_or(Value::Null, |it| Value::Bulk(it.text().into()));
    Ok(Value::Array(points(keyspace, arguments)?.into_iter().map(reply).collect()))
}

fn positions(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let reply = |point: Option<Point>| point.map_or(Value::NullArray, point_reply);
    Ok(Value::Array(points(keyspace, arguments)?.into_iter().map(reply).collect()))
}

/// The positions of the members that follow the key.
fn points(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
) -> Result<Vec<Option<Point>>, Refusal> {
    keyspace.meter().spend(POINT_STEPS * arguments.len() as u64)?;
    keyspace.open(&keyspace.key_of(arguments)?, SortedSet, |set| {
        arguments.bytes_from(2).map(|name| Ok(access::score(set, &name)?.map(Point::of))).collect()
    })
}

fn point_at(arguments: Arguments<'_>, index: usize) -> Result<Point, Refusal> {
    let number = |index| double::parse_score(arguments.at(index)).ok_or(Rejection::NotAFloat);
    let (longitude, latitude) = (number(index)?.number(), number(index + 1)?.number());
    let point = Point { longitude, latitude };
    if !point.is_valid() {
        return Err(error(&format!(
            "invalid longitude,latitude pair {longitude:.6},{latitude:.6}"
        )));
    }
    Ok(point)
}

/// The metres of a unit.
fn unit_at(arguments: Arguments<'_>, index: usize) -> Result<f64, Refusal> {
    let units = [("m", 1.0), ("km", 1_000.0), ("ft", 0.3048), ("mi", 1_609.34)];
    let unit = units.into_iter().find(|(name, _)| arguments.is(index, name));
    Ok(unit.ok_or_else(|| error("unsupported unit provided. please use M, KM, FT, MI"))?.1)
}

fn distance_reply(distance: f64) -> Value {
    Value::Bulk(format!("{distance:.4}").into())
}

fn point_reply(point: Point) -> Value {
    let coordinate = |degrees: f64| {
        let text = format!("{degrees:.17}").trim_end_matches('0').trim_end_matches('.').to_owned();
        Value::typed(Type::Double, Value::Bulk(text.into()))
    };
    Value::Array(vec![coordinate(point.longitude), coordinate(point.latitude)])
}
