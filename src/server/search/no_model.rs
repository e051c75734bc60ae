//! Stands in for the embedding model in a build without the feature `semantic`.

use std::path::Path;

use peerage_core::api::search::Embedder;

/// A model that can never be loaded.
pub(super) enum Model {}

#[derive(Clone, Copy)]
pub(super) struct Settings;

impl Settings {
    #[expect(clippy::unnecessary_wraps, reason = "the real settings can be refused")]
    pub(super) fn read(_folder: &Path) -> Result<Self, String> {
        Ok(Self)
    }
}

impl Model {
    pub(super) fn load(_files: [Vec<u8>; 3], _settings: Settings) -> Result<Self, String> {
        Err("this binary was built without the feature `semantic`".to_owned())
    }

    pub(super) fn variant(&self) -> Option<String> {
        match *self {}
    }

    pub(super) fn dimensions(&self) -> usize {
        match *self {}
    }

    pub(super) fn memory_bytes(&self) -> usize {
        match *self {}
    }

    pub(super) fn embed(&mut self, _embedder: Embedder, _text: &str) -> Result<Vec<f32>, String> {
        match *self {}
    }
}
