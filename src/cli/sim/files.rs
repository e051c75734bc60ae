//! Reads scenario files and recorded traffic, and names the file and line of each error.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use peerage_sim::{ParseError, Scenario};

use super::builtin;
use crate::cli::failure::Failure;
use crate::cli::settings::text_file;

const SCENARIO_MIB_MAX: u64 = 16;
const TRAFFIC_MIB_MAX: u64 = 64;
const ERRORS_MAX: usize = 50;
/// The scenario for traffic that comes without one. The traffic sets its duration.
const THREE_NODES: &str = "name = \"three nodes\"\nduration = \"1s\"\n";

/// Reads a scenario with its traffic, of which `traffic` takes the place.
pub(super) fn load(path: Option<&Path>, traffic: &[PathBuf]) -> Result<Scenario, Failure> {
    let text = path.map_or_else(|| Ok(THREE_NODES.into()), scenario_text)?;
    let path = path.unwrap_or(Path::new(""));
    let mut scenario = Scenario::from_toml(&text).map_err(|errors| invalid(path, &errors))?;
    let beside = |name: &String| path.with_file_name("").join(name);
    let named: Vec<PathBuf> = scenario.traffic.files.iter().map(beside).collect();
    let traffic = if traffic.is_empty() { named.as_slice() } else { traffic };
    if !traffic.is_empty() {
        scenario.use_redis().map_err(|errors| invalid(path, &errors))?;
        add_traffic(&mut scenario, traffic)?;
    }
    if let Some(keys) = scenario.traffic.keys_file.as_ref().map(beside) {
        scenario.add_keys(&traffic_text(&keys)?).map_err(|error| invalid(&keys, &[error]))?;
    }
    Ok(scenario)
}

pub(super) fn add_traffic(scenario: &mut Scenario, paths: &[PathBuf]) -> Result<(), Failure> {
    let mut texts = Vec::new();
    for path in paths {
        texts.push(traffic_text(path)?);
        if texts.iter().map(String::len).sum::<usize>() as u64 > TRAFFIC_MIB_MAX << 20 {
            return Err(Failure::Usage(format!(
                "the recordings have more than {TRAFFIC_MIB_MAX} MiB together; nothing was run"
            )));
        }
    }
    scenario.add_traffic(&texts).map_err(|(file, errors)| invalid(&paths[file], &errors))
}

fn traffic_text(path: &Path) -> Result<String, Failure> {
    decode(path, &read(path, TRAFFIC_MIB_MAX).map_err(|error| unreadable(path, &error, ""))?)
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
            let hint = match path.file_stem().and_then(|it| builtin::nearest(it.to_str()?)) {
                Some(name) => format!("; did you mean the built-in scenario `{name}`?"),
                None => "; `peerage sim list` shows the built-in scenarios".into(),
            };
            unreadable(path, &error, &hint)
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
    text_file::decode(bytes).map_err(|error| {
        let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        invalid(
            path,
            &[ParseError { line: valid.matches('\n').count() + 1, text: error.to_string() }],
        )
    })
}
