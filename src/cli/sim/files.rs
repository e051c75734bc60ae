//! Reads scenario files and recorded traffic, and names the file and line of each error.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use peerage_sim::ParseError;
use peerage_sim::rehearsal::Rehearsal;

use super::builtin;
use crate::cli::failure::Failure;
use crate::cli::settings::text_file;

const SCENARIO_MIB_MAX: u64 = 16;
const TRAFFIC_MIB_MAX: u64 = 64;
const ERRORS_MAX: usize = 50;
/// The scenario for traffic that comes without one. The traffic sets its duration.
const THREE_NODES: &str = "name = \"three nodes\"\nduration = \"1s\"\n";

/// Reads a scenario with its traffic, of which `traffic` takes the place.
pub(super) fn load(path: Option<&Path>, traffic: Option<&Path>) -> Result<Rehearsal, Failure> {
    let text = path.map_or_else(|| Ok(THREE_NODES.into()), scenario_text)?;
    let path = path.unwrap_or(Path::new(""));
    let mut rehearsal = Rehearsal::from_toml(&text).map_err(|errors| invalid(path, &errors))?;
    let named = rehearsal.traffic_file.as_ref().map(|name| path.with_file_name("").join(name));
    if let Some(traffic) = traffic.or(named.as_deref()) {
        rehearsal.use_redis().map_err(|errors| invalid(path, &errors))?;
        let bytes =
            read(traffic, TRAFFIC_MIB_MAX).map_err(|error| unreadable(traffic, &error, ""))?;
        rehearsal
            .add_traffic(&decode(traffic, &bytes)?)
            .map_err(|errors| invalid(traffic, &errors))?;
    }
    Ok(rehearsal)
}

pub(super) fn invalid(path: &Path, errors: &[ParseError]) -> Failure {
    let mut lines: Vec<_> =
        errors.iter().take(ERRORS_MAX).map(|it| format!("{}:{it}", path.display())).collect();
    if errors.len() > ERRORS_MAX {
        lines.push(format!("  and {} more", errors.len() - ERRORS_MAX));
    }
    Failure::Usage(format!("{}\n  nothing was run", lines.join("\n")))
}

/// A file takes precedence over a built-in scenario of the same name.
fn scenario_text(path: &Path) -> Result<String, Failure> {
    match read(path, SCENARIO_MIB_MAX) {
        Ok(bytes) => decode(path, &bytes),
        Err(error) if path.is_file() => Err(unreadable(path, &error, "")),
        Err(error) => path.to_str().and_then(builtin::text).map(String::from).ok_or_else(|| {
            unreadable(path, &error, "; `peerage sim list` shows the built-in scenarios")
        }),
    }
}

fn unreadable(path: &Path, error: &io::Error, hint: &str) -> Failure {
    Failure::Usage(format!("cannot read {}: {error}{hint}", path.display()))
}

fn read(path: &Path, mib_max: u64) -> io::Result<Vec<u8>> {
    let (file, max, mut bytes) = (File::open(path)?, mib_max << 20, Vec::new());
    // A pipe has no size.
    if file.metadata()?.len() > max || file.take(max + 1).read_to_end(&mut bytes)? as u64 > max {
        return Err(io::Error::other(format!("it is larger than {mib_max} MiB; nothing was run")));
    }
    Ok(bytes)
}

fn decode(path: &Path, bytes: &[u8]) -> Result<String, Failure> {
    text_file::decode(bytes).map(|(text, _)| text).map_err(|error| {
        let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        invalid(
            path,
            &[ParseError { line: valid.matches('\n').count() + 1, text: error.to_string() }],
        )
    })
}
