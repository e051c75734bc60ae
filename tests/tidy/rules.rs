//! The per-file rules and their tables.
//!
//! Each rule returns its violations, worded to follow the file's path.

use crate::scan::{has_word, paths_after};
use crate::source::File;

/// The pure modules: no clock, randomness, socket, file or thread.
pub(crate) const PURE: &[&str] = &[
    "encoding",
    "ordering",
    "invariants",
    "seq",
    "prefetch",
    "bounds",
    "planted",
    "limits",
    "marks",
    "hash",
    "time",
    "causality",
    "api",
    "cluster",
    "shard",
    "redis",
    "search",
    "store",
    "turn",
    "wire",
];

/// The imports allowed in each module, as path prefixes. Anything else is forbidden.
const LAYERS: &[(&str, &[&str])] = &[
    ("encoding", &[]),
    ("ordering", &[]),
    ("fuzz", &[]),
    ("seq", &[]),
    ("prefetch", &[]),
    ("limits", &[]),
    ("planted", &[]),
    ("bounds", &["limits"]),
    ("marks", &[]),
    ("hash", &["limits"]),
    ("invariants", &["hash"]),
    ("time", &["limits"]),
    ("causality", &["prefetch", "limits", "bounds", "planted", "hash", "time"]),
    ("api", &["limits", "bounds", "planted", SOMETIMES, "hash", "time", "causality"]),
    ("config", VALUES),
    (
        "cluster",
        &[
            "invariants",
            "limits",
            "bounds",
            "planted",
            SOMETIMES,
            "hash",
            "time",
            "causality",
            "api",
            "seq",
        ],
    ),
    (
        "shard",
        &[
            "invariants",
            "prefetch",
            "limits",
            "bounds",
            "planted",
            SOMETIMES,
            "hash",
            "time",
            "causality",
            "api",
            "seq",
            "cluster",
            "redis",
            "search",
        ],
    ),
    ("redis", &["bounds", "planted", "limits", "hash", "time", "causality", "api"]),
    (
        "search",
        &[
            "limits",
            "bounds",
            "planted",
            SOMETIMES,
            "hash",
            "time",
            "causality",
            "api",
            "redis::json",
            "redis::eval::Meter",
        ],
    ),
    (
        "store",
        &[
            "invariants",
            "prefetch",
            "limits",
            "bounds",
            "planted",
            "hash",
            "time",
            "causality",
            "api",
            "shard",
            "cluster",
            "config::Durability",
            SOMETIMES,
        ],
    ),
    (
        "turn",
        &[
            "invariants",
            "prefetch",
            "limits",
            "bounds",
            "planted",
            SOMETIMES,
            "hash",
            "time",
            "causality",
            "api",
            "cluster",
            "redis",
            "search",
            "shard",
            "store",
        ],
    ),
    (
        "wire",
        &[
            "limits",
            "bounds",
            "planted",
            SOMETIMES,
            "hash",
            "time",
            "causality",
            "api",
            "cluster",
            "redis",
            "search::documents::aggregate",
            "shard",
            "config",
        ],
    ),
    (
        "server",
        &[
            ANY_BELOW_SHELL,
            "prefetch",
            "client::tls",
            "redis",
            "search",
            "turn",
            "store",
            "shard",
            "cluster",
            "wire",
            "config",
        ],
    ),
    (
        "sim",
        &[
            ANY_BELOW_SHELL,
            "bounds",
            "planted",
            "marks",
            "invariants",
            "redis::pubsub",
            "redis::serial",
            "redis::sha1_hex",
            "redis::tracking",
            "search",
            "turn",
            "store",
            "shard",
            "cluster",
            "wire",
            "config",
        ],
    ),
    ("client", &[ANY_BELOW_SHELL]),
    ("load", &["client"]),
    (
        "tools",
        &[
            ANY_BELOW_SHELL,
            "client",
            "config::Config",
            "redis::json",
            "redis::rdb",
            "wire::FeedBarrier",
        ],
    ),
    (
        "cli",
        &[
            ANY_BELOW_SHELL,
            "bounds",
            "planted",
            "marks",
            "wire",
            "cluster",
            "search",
            "client",
            "load",
            "tools",
            "server",
            "sim",
            "config",
        ],
    ),
    ("lib", &["sim::application"]),
];
const VALUES: &[&str] = &["limits", "hash", "time", "causality", "api"];
const ANY_BELOW_SHELL: &str = "values";
/// The core records coverage points but only the simulator reads them, so they affect no decision.
const SOMETIMES: &str = "marks::sometimes";

/// The modules that may use each crate; a crate that is absent here may be used nowhere.
const CRATES: &[(&str, &[&str])] = &[
    ("base64", &["tools", "wire", SHELLS]),
    ("branches", &["prefetch"]),
    (
        "bytes",
        &[
            "tools",
            "redis",
            "search",
            "encoding",
            "hash",
            "causality",
            "api",
            "cluster",
            "shard",
            "store",
            "turn",
            "wire",
            SHELLS,
        ],
    ),
    ("libm", &["server"]),
    ("ndarray", &["server"]),
    ("rayon", &["server"]),
    ("safetensors", &["server"]),
    ("rustls", &["tools", SHELLS]),
    ("rustls-native-certs", &["cli"]),
    ("tantivy", &["server"]),
    ("hnsw-stable", &["server"]),
    ("frostem", &["search"]),
    ("tokenizers", &["server"]),
    ("unicode-normalization", &["search"]),
    ("ureq", &["cli"]),
    ("clap", &["cli", "config"]),
    ("clap_complete", &["cli"]),
    ("comfy-table", &["cli"]),
    ("crc32c", &["api", "causality", "shard", "store", "wire"]),
    ("hdrhistogram", &["load", "cli"]),
    ("hex", &["causality", "api", "cluster", "redis", "search", "store", "wire", "sim", "cli"]),
    ("indicatif", &["cli"]),
    ("itoa", &["redis", "wire"]),
    ("jsonpath-rust", &["redis"]),
    ("libc", &["server"]),
    ("libfuzzer-sys", &[]),
    ("num-bigint", &["redis"]),
    ("postcard", &["api", "redis", "cluster", "shard", "store", "wire"]),
    ("proptest", &[]),
    ("rand", &["redis", "cluster", "shard", "store", "turn", SHELLS]),
    ("ring", &["tools", "redis", "cluster", "server", "sim", "cli"]),
    ("rustix", &["server", "cli"]),
    ("rustyline", &["cli"]),
    (
        "serde",
        &[
            "tools",
            "redis",
            "search",
            "hash",
            "time",
            "causality",
            "api",
            "config",
            "cluster",
            "shard",
            "store",
            "wire",
            SHELLS,
        ],
    ),
    ("serde_json", &["tools", "redis", "search", "wire", SHELLS]),
    ("sha2", &["hash", "api", "causality", "cluster", "shard", "store", "wire", SHELLS]),
    ("smallvec", &["turn", "causality", "api", "cluster", "redis", "shard", "store", "wire"]),
    ("socket2", &["server"]),
    ("strsim", &["sim", "cli"]),
    ("tempfile", &["cli"]),
    (
        "thiserror",
        &[
            "tools",
            "hash",
            "causality",
            "api",
            "config",
            "cluster",
            "shard",
            "store",
            "wire",
            SHELLS,
        ],
    ),
    ("tokio", &[SHELLS]),
    ("toml", &["config", "cli", "server", "sim"]),
    ("tracing", &[SHELLS]),
    ("tracing-subscriber", &["cli", "server"]),
    ("axum", &["server"]),
    ("bytesize", &["config", "cli", "server"]),
    ("clap_mangen", &["cli"]),
    ("csv", &["tools", "cli"]),
    ("encoding_rs", &["tools", "cli"]),
    ("encoding_rs_rw", &["tools"]),
    ("flate2", &["tools"]),
    ("humantime", &["tools", "client", "config", "cli", "server"]),
    ("hyper", &["server"]),
    ("hyper-util", &["server"]),
    ("jiff", &["tools", "cli"]),
    ("lz4_flex", &["wire"]),
    ("md-5", &["cli"]),
    ("rusty-s3", &["cli"]),
    ("zstd", &["tools"]),
    ("mlua", &["redis"]),
    ("percent-encoding", &["tools", "api", "cli", "server"]),
    ("procfs-core", &["server", "load", "cli"]),
    ("prometheus-client", &["server"]),
    ("rcgen", &["cli", "server"]),
    ("rmp", &["redis"]),
    ("tokio-rustls", &[SHELLS]),
    ("url", &["tools"]),
    ("utoipa", &["server"]),
    ("x509-parser", &["cli", "server"]),
];
const SHELLS: &str = "shells";

/// Files that may contain `unsafe`: the tests' counting allocator, the production allocator, the
/// view into the Lua interpreter, and Linux system calls that no library wraps.
const UNSAFE_FILES: &[&str] = &[
    "src/main.rs",
    "src/core/redis/script/vm/frame.rs",
    "src/core/redis/script/vm/heap.rs",
    "src/core/redis/script/vm/hook.rs",
    "src/core/redis/script/vm/machine.rs",
    "src/core/redis/script/vm/objects.rs",
    "src/server/memory.rs",
    "src/server/os/sched.rs",
    "src/server/os/rcv_lowat.rs",
    "tests/harness/rust/counting.rs",
];

const LINE_COLUMNS_MAX: usize = 100;

pub(crate) fn layering(file: &File) -> Vec<String> {
    let module = file.module();
    let Some((_, allowed)) = LAYERS.iter().find(|(name, _)| *name == module) else {
        let known = ["", "main"].contains(&module.as_str());
        return if known { vec![] } else { vec![format!("{module} stands in no layer")] };
    };
    let values = if allowed.contains(&ANY_BELOW_SHELL) { VALUES } else { &[] };
    let fits = |path: &str| {
        let mut prefixes = allowed
            .iter()
            .chain(values)
            // Every module may use the shared encodings and sorts.
            .chain(&["encoding", "ordering"])
            .chain(std::iter::once(&module.as_str()))
            .map(|&prefix| prefix.to_owned())
            .collect::<Vec<_>>();
        prefixes.dedup();
        prefixes.iter().any(|prefix| path == prefix || path.starts_with(&format!("{prefix}::")))
    };
    let mut paths = paths_after(&file.shipped, "peerage_core");
    if !file.is_in_shell_crate() {
        paths.extend(paths_after(&file.shipped, "crate"));
    }
    for name in ["server", "sim", "client"] {
        let inside = paths_after(&file.shipped, &format!("peerage_{name}"));
        paths.extend(inside.iter().map(|path| format!("{name}::{path}")));
    }
    paths.into_iter().filter(|path| !fits(path)).map(|path| format!("imports {path}")).collect()
}

pub(crate) fn no_escape(file: &File) -> Vec<String> {
    let Some(rest) = file.path.strip_prefix("src/") else { return vec![] };
    if file.is_in_shell_crate() {
        return vec![];
    }
    let rest = rest.strip_prefix("core/").unwrap_or(rest);
    let depth = rest.trim_end_matches("/mod.rs").split('/').count();
    let climb = "super::".repeat(depth);
    let climbs =
        depth > 0 && file.shipped.contains(&climb) && !matches!(rest, "lib.rs" | "main.rs");
    if climbs { vec![format!("climbs to the root by {climb}")] } else { vec![] }
}

pub(crate) fn crates_in_place(file: &File) -> Vec<String> {
    let module = file.module();
    if module.is_empty() || module == "main" {
        return vec![];
    }
    let shell = ["server", "sim", "client", "load", "cli"].contains(&module.as_str());
    let mut complaints = Vec::new();
    for &(name, places) in CRATES {
        let ident = name.replace('-', "_");
        let used = !paths_after(&file.shipped, &ident).is_empty();
        let allowed = places.contains(&module.as_str()) || (shell && places.contains(&SHELLS));
        if used && !allowed {
            complaints.push(format!("uses {name}"));
        }
    }
    complaints
}

pub(crate) fn purity(file: &File) -> Vec<String> {
    if !file.is_pure() {
        return vec![];
    }
    let words =
        ["Instant", "SystemTime", "RandomState", "async", "await", "Mutex", "RwLock", "dyn Error"];
    let paths =
        ["std::net", "std::fs", "std::thread", "std::env", "std::process", "std::io", "rand::rng"];
    let mut found: Vec<_> =
        words.iter().chain(&paths).filter(|word| has_word(&file.shipped, word)).collect();
    let hashed = ["HashMap", "HashSet"].iter().find(|word| has_word(&file.shipped, word));
    // The gauges are written by the server's threads for the codecs to print; nothing is decided by
    // them.
    found.retain(|word| file.path != "src/core/wire/status/gauges.rs" || **word != "Mutex");
    // The same holds for the slow log and the samples, which are part of the gauges.
    found.retain(|word| !file.path.starts_with("src/core/wire/diagnostics/") || **word != "Mutex");
    // The RDB reader takes its bytes through the trait `Read`, and opens nothing itself.
    found.retain(|word| !file.path.starts_with("src/core/redis/rdb/") || **word != "std::io");
    found.extend(hashed.filter(|_| !file.shipped.contains("Hasher")));
    found.into_iter().map(|word| format!("names {word}")).collect()
}

/// The core must compile to the same code in every build. The exceptions are test code, the one
/// file that knows the `planted-bugs` feature, and the lists of the modules that the client leaves
/// out. The shell may depend on the target OS.
pub(crate) fn one_build(file: &File) -> Vec<String> {
    if !file.path.starts_with("src/") {
        return vec![];
    }
    let conditions = ["cfg(", "cfg!(", "cfg_attr("];
    let mut complaints = Vec::new();
    for (at, word) in conditions.iter().flat_map(|word| file.code.match_indices(word)) {
        let rest = file.text.get(at + word.len()..).unwrap_or_default();
        let condition = rest.split([')', ',']).next().unwrap_or_default().trim();
        let planted = ["feature = \"planted-bugs\"", "not(feature = \"planted-bugs\""];
        let system = condition.trim_start_matches("not(").starts_with("target_os = ");
        let semantic = ["feature = \"semantic\"", "not(feature = \"semantic\""];
        let switches = ["src/server/search/mod.rs", "src/cli/search/mod.rs"];
        let node = ["feature = \"node\"", "not(feature = \"node\""];
        let allowed = condition == "test"
            || file.path == "src/core/lib.rs" && node.contains(&condition)
            || switches.contains(&file.path.as_str()) && semantic.contains(&condition)
            || file.path == "src/core/planted.rs" && planted.contains(&condition)
            || file.path.starts_with("src/server/") && system;
        if !allowed {
            complaints.push(format!("is compiled otherwise under {condition}"));
        }
    }
    complaints
}

pub(crate) fn no_floats(file: &File) -> Vec<String> {
    // Redis defines these numbers as floats. One node runs a command, so no two nodes must agree.
    let exempt = [
        "src/core/redis/script/",
        "src/core/redis/json/number.rs",
        "src/core/redis/merge.rs",
        "src/core/redis/numbers/double.rs",
        "src/core/redis/eval/hyperloglog/estimate.rs",
        "src/core/redis/eval/sorted_sets/geo/",
        "src/core/api/collection/score.rs",
        // Distances and numeric fields. They need only operations that IEEE 754 defines exactly.
        "src/core/api/search/schema.rs",
        "src/core/api/search/vectors.rs",
        "src/core/search/documents/",
        "src/core/search/fields/record.rs",
    ];
    let is_exempt = exempt.iter().any(|path| file.path.starts_with(path));
    let decides = file.is_pure() && file.module() != "wire" && !is_exempt;
    let floats = ["f32", "f64"].iter().filter(|word| decides && has_word(&file.shipped, word));
    floats.map(|word| format!("uses {word}")).collect()
}

pub(crate) fn no_casts(file: &File) -> Vec<String> {
    if !["wire", "store", "causality"].contains(&file.module().as_str()) {
        return vec![];
    }
    let numbers =
        ["u8", "u16", "u32", "u64", "u128", "usize", "i8", "i16", "i32", "i64", "i128", "isize"];
    let casts = numbers.iter().filter(|number| has_word(&file.shipped, &format!("as {number}")));
    casts.map(|number| format!("casts by as {number}")).collect()
}

pub(crate) fn columns(file: &File) -> Vec<String> {
    let long =
        file.text.lines().enumerate().filter(|(_, line)| line.chars().count() > LINE_COLUMNS_MAX);
    let rows = long
        .filter(|(_, line)| file.is_source() || !(line.contains("://") || line.starts_with('|')));
    rows.map(|(index, line)| format!("line {} has {} columns", index + 1, line.chars().count()))
        .collect()
}

pub(crate) fn ascii(file: &File) -> Vec<String> {
    let bad = file.text.lines().enumerate().filter(|(_, line)| !line.is_ascii());
    bad.map(|(index, _)| format!("line {} is not ASCII", index + 1)).collect()
}

pub(crate) fn header(file: &File) -> Vec<String> {
    let missing = file.is_source() && !file.text.starts_with("//! ");
    if missing { vec!["has no //! header".to_owned()] } else { vec![] }
}

pub(crate) fn finished(file: &File) -> Vec<String> {
    let macros = [concat!("to", "do!"), concat!("unimpl", "emented!"), concat!("db", "g!")];
    let marks = [concat!("FIX", "ME"), concat!("TO", "DO"), concat!("XX", "X")];
    let found = macros.iter().filter(|word| file.code.contains(*word));
    let marked = marks.iter().filter(|word| has_word(&file.text, word));
    found.chain(marked).map(|word| format!("contains {word}")).collect()
}

pub(crate) fn no_ignored_tests(file: &File) -> Vec<String> {
    let ignored = file.code.contains(concat!("#[igno", "re"));
    if ignored { vec!["switches a test off".to_owned()] } else { vec![] }
}

pub(crate) fn no_sleeping_tests(file: &File) -> Vec<String> {
    let here = file.is_source()
        && !file.path.starts_with("tests/harness/rust/")
        && !file.path.starts_with("src/server/");
    let sleeps = here && has_word(&file.code, "sleep(");
    if sleeps { vec!["sleeps; poll with a deadline instead".to_owned()] } else { vec![] }
}

pub(crate) fn no_unsafe(file: &File) -> Vec<String> {
    let listed = UNSAFE_FILES.contains(&file.path.as_str());
    let found = has_word(&file.code, "unsafe");
    if found && !listed { vec!["contains unsafe code".to_owned()] } else { vec![] }
}

pub(crate) fn no_unwrap(file: &File) -> Vec<String> {
    let bad = file.path.starts_with("src/") && file.shipped.contains(".unwrap()");
    if bad { vec!["unwraps; say the invariant with expect".to_owned()] } else { vec![] }
}
