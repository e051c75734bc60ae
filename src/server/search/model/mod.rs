//! A BERT sentence model with mean pooling, run on the CPU.
//!
//! The `word` embedder averages the model's vectors of single tokens, each computed on first use.
//! Source of its weights: smooth inverse frequency (Arora et al., ICLR 2017), with the frequency of
//! a token estimated from its rank in the vocabulary by Zipf's law.

mod bert;
mod weights;

use std::collections::BTreeMap;

use ndarray::{ArrayView2, Axis};
use peerage_core::api::search::Embedder;
use tokenizers::{Tokenizer, TruncationParams};

use super::engine::text;
use bert::{Bert, Config};

/// The model reads this many tokens of a text at most, as it did in training.
const TOKENS_MAX: usize = 256;
/// In BERT's vocabulary, the tokens before this one are unused or special.
const FIRST_RANKED_TOKEN: u32 = 999;
/// The parameter `a` of smooth inverse frequency.
const SMOOTHING: f32 = 1e-4;

pub(super) struct Model {
    bert: Bert,
    config: Config,
    tokenizer: Tokenizer,
    weights_bytes: usize,
    /// The weighted vector of each token that the `word` embedder has met.
    token_vectors: BTreeMap<u32, Vec<f32>>,
}

impl Model {
    /// Builds the model from its configuration, its tokenizer and its weights.
    pub(super) fn load([config, tokenizer, weights]: [Vec<u8>; 3]) -> Result<Self, String> {
        let config: Config = serde_json::from_slice(&config).map_err(text)?;
        let mut tokenizer = Tokenizer::from_bytes(tokenizer).map_err(text)?;
        let max_length = TOKENS_MAX.min(config.max_position_embeddings);
        let truncation = TruncationParams { max_length, ..TruncationParams::default() };
        tokenizer.with_padding(None).with_truncation(Some(truncation)).map_err(text)?;
        Ok(Self {
            bert: Bert::load(config, &weights)?,
            config,
            tokenizer,
            weights_bytes: weights.len(),
            token_vectors: BTreeMap::new(),
        })
    }

    pub(super) fn dimensions(&self) -> usize {
        self.config.hidden_size
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.weights_bytes + self.token_vectors.len() * self.dimensions() * size_of::<f32>()
    }

    /// The unit vector of a text, or zeros if the model knows none of its words.
    pub(super) fn embed(&mut self, embedder: Embedder, input: &str) -> Result<Vec<f32>, String> {
        let encoding = self.tokenizer.encode_fast(input, true).map_err(text)?;
        let ids = encoding.get_ids();
        let vector = match embedder {
            Embedder::Sentence => self.pooled(ids, ids.len())?.concat(),
            Embedder::Word => self.sum_of_tokens(ids)?,
        };
        let length = vector.iter().map(|number| number * number).sum::<f32>().sqrt();
        Ok(vector.iter().map(|number| number / length.max(f32::MIN_POSITIVE)).collect())
    }

    /// The mean of the model's output for each run of `length` tokens.
    fn pooled(&self, ids: &[u32], length: usize) -> Result<Vec<Vec<f32>>, String> {
        let mean = |run: ArrayView2<'_, f32>| run.mean_axis(Axis(0)).expect("a run has tokens");
        let output = self.bert.encode(ids, length)?;
        Ok(output.axis_chunks_iter(Axis(0), length).map(|run| mean(run).to_vec()).collect())
    }

    fn sum_of_tokens(&mut self, ids: &[u32]) -> Result<Vec<f32>, String> {
        let mut sum = vec![0.0; self.dimensions()];
        let [start, tokens @ .., end] = ids else { return Ok(sum) };
        let mut new = tokens.to_vec();
        new.retain(|id| !self.token_vectors.contains_key(id));
        new.sort_unstable();
        new.dedup();
        if !new.is_empty() {
            let alone: Vec<u32> = new.iter().flat_map(|&id| [*start, id, *end]).collect();
            for (id, vector) in new.into_iter().zip(self.pooled(&alone, 3)?) {
                let weight = self.weight(id);
                self.token_vectors
                    .insert(id, vector.iter().map(|number| number * weight).collect());
            }
        }
        for id in tokens {
            sum.iter_mut().zip(&self.token_vectors[id]).for_each(|(sum, number)| *sum += number);
        }
        Ok(sum)
    }

    #[expect(clippy::cast_precision_loss, reason = "a vocabulary has far fewer than 2^24 tokens")]
    fn weight(&self, id: u32) -> f32 {
        let Some(rank) = id.checked_sub(FIRST_RANKED_TOKEN) else { return 0.0 };
        let harmonic_sum = (self.config.vocab_size as f32).ln() + 0.577;
        SMOOTHING / (SMOOTHING + 1.0 / ((rank + 1) as f32 * harmonic_sum))
    }
}
