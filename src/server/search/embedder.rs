//! The thread that runs the embedding model: for queries first, then for the stored texts that a
//! query waits for, and then for the others.
//!
//! The model is loaded when it is first needed, and looked for again while it is missing, so a
//! running node picks it up after `peerage model fetch`. A node never downloads anything.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, TryRecvError};

use peerage_core::api::search::Embedder;
use peerage_core::hash::Fingerprint;
use peerage_core::search::protocol::{Asker, Embedding, IndexAnswer};
use peerage_core::shard::SearchMessage;

use super::model::{Model, Settings};
use super::thread::{IndexQueue, post};
use super::vectors::{Vector, VectorId};
use super::{guarded, to_score};
use crate::shared::Shared;

/// The files of a model.
const MODEL_FILES: [&str; 3] = ["config.json", "tokenizer.json", "model.safetensors"];
/// Vectors are handed to the index after this many milliseconds of work.
const REPORT_MS: u64 = 100;

/// What the index thread wants.
pub(super) enum EmbedRequest {
    Load,
    Query(Asker, Embedder, String),
    Texts(Vec<(VectorId, String)>),
    /// Moves these texts ahead of the others.
    Hurry(BTreeSet<VectorId>),
}

/// What the index thread is told.
#[derive(Debug)]
pub(super) enum Report {
    Loaded {
        model: u64,
        dimensions: usize,
    },
    /// Why the model cannot be loaded.
    Missing(String),
    /// New vectors, and the memory that the model takes now.
    Vectors(Vec<(VectorId, Vector)>, usize),
    /// From a query: it waits for the vectors of these texts.
    Awaited(BTreeMap<VectorId, String>),
    /// From a query: the index could not be read.
    Failed(String),
}

struct Worker<'a> {
    queue: &'a IndexQueue,
    folder: &'a Path,
    /// The model and its fingerprint.
    model: Option<(Model, u64)>,
}

/// Where `peerage model fetch` puts the model, and where nodes look without `model_dir`.
pub fn default_model_dir() -> PathBuf {
    let folder = |name| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    let cache = folder("XDG_CACHE_HOME").or_else(|| Some(folder("HOME")?.join(".cache")));
    cache.unwrap_or_default().join("peerage/models/all-MiniLM-L6-v2")
}

/// Serves orders until the index thread hangs up.
pub(super) fn run(shared: &Shared, folder: &Path, requests: &Receiver<EmbedRequest>) {
    lower_priority();
    let mut worker = Worker { queue: &shared.index, folder, model: None };
    let (mut texts, mut done) = (VecDeque::new(), Vec::new());
    let mut reported = shared.clock.mono();
    loop {
        let next = if texts.is_empty() {
            requests.recv().map_err(Into::into)
        } else {
            requests.try_recv()
        };
        match next {
            Err(TryRecvError::Disconnected) => return,
            Ok(EmbedRequest::Load) => drop(worker.model()),
            Ok(EmbedRequest::Texts(more)) => texts.extend(more),
            Ok(EmbedRequest::Hurry(ids)) => {
                texts.make_contiguous().sort_by_key(|(id, _)| !ids.contains(id));
            }
            Ok(EmbedRequest::Query(asker, embedder, text)) => {
                let answer = IndexAnswer::Embedded(worker.embed(embedder, &text));
                post(shared, SearchMessage::answer(asker, answer));
            }
            Err(TryRecvError::Empty) => {
                let (id, text) = texts.pop_front().expect("it waits only if there is no text");
                done.push((id, worker.vector(id, &text)));
                let now = shared.clock.mono();
                if texts.is_empty() || now.ms_since(reported) >= REPORT_MS {
                    let bytes = worker.model.as_ref().map_or(0, |(model, _)| model.memory_bytes());
                    worker.queue.report(Report::Vectors(std::mem::take(&mut done), bytes));
                    reported = now;
                }
            }
        }
    }
}

impl Worker<'_> {
    fn embed(&mut self, embedder: Embedder, text: &str) -> Result<Embedding, String> {
        let (model, fingerprint) = self.model()?;
        let vector = guarded(|| model.embed(embedder, text));
        let vector = vector.map_err(|error| format!("the embedding model failed: {error}"))?;
        Ok(Embedding { model: *fingerprint, vector: vector.into_iter().map(to_score).collect() })
    }

    /// The vector of a stored text. If the model fails on it, it gets zeros and is not tried again.
    fn vector(&mut self, id: VectorId, text: &str) -> Vector {
        let vector = self.embed(id.embedder(), text).map(|embedding| embedding.vector);
        Vector::quantized(&vector.unwrap_or_else(|error| {
            tracing::warn!("a value cannot be found by meaning: {error}");
            vec![0; self.model.as_ref().map_or(0, |(model, _)| model.dimensions())]
        }))
    }

    fn model(&mut self) -> Result<&mut (Model, u64), String> {
        if self.model.is_none() {
            let loaded = load(self.folder);
            let (model, fingerprint) =
                loaded.inspect_err(|error| self.queue.report(Report::Missing(error.clone())))?;
            self.queue
                .report(Report::Loaded { model: fingerprint, dimensions: model.dimensions() });
            self.queue.report(Report::Vectors(Vec::new(), model.memory_bytes()));
            self.model = Some((model, fingerprint));
        }
        Ok(self.model.as_mut().expect("it was just loaded"))
    }
}

/// A folder as a shell must get it, in any working directory.
fn shell_word(folder: &Path) -> String {
    let path = std::path::absolute(folder).unwrap_or_else(|_empty| folder.to_owned());
    let path = path.display().to_string();
    let is_plain = path.chars().all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it));
    if is_plain { path } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

/// The model and its fingerprint, or what the operator must do.
fn load(folder: &Path) -> Result<(Model, u64), String> {
    let shown = shell_word(folder);
    let settings = Settings::read(folder).map_err(|error| {
        format!(
            "the embedding model in {shown} cannot be run exactly ({error}); use a BERT model \
             with mean or CLS pooling"
        )
    })?;
    let loaded = guarded(|| load_files(folder, settings)).map_err(|error| {
        format!(
            "there is no usable embedding model in {shown} ({error}); run `peerage model fetch \
             --model-dir {shown}` on that machine"
        )
    })?;
    // Loading needs twice the memory that the model keeps.
    crate::memory::release_to_os();
    Ok(loaded)
}

fn load_files(folder: &Path, settings: Settings) -> Result<(Model, u64), String> {
    let read = |name| std::fs::read(folder.join(name)).map_err(|error| format!("{name}: {error}"));
    let [config, tokenizer, weights] = MODEL_FILES;
    let files = [read(config)?, read(tokenizer)?, read(weights)?];
    let mut fingerprint = Fingerprint::default();
    for file in &files {
        fingerprint.add(file);
    }
    let model = Model::load(files, settings)?;
    if let Some(variant) = model.variant() {
        fingerprint.add(variant.as_bytes());
    }
    Ok((model, fingerprint.finish()))
}

/// Lets the shards go first. Linux applies this to the calling thread, and to the threads that the
/// model starts from it; other systems would apply it to the whole process.
pub(super) fn lower_priority() {
    if cfg!(target_os = "linux") {
        // Embedding works at any priority.
        let _ = rustix::process::nice(5);
    }
}
