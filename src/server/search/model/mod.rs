//! A BERT sentence model with mean or CLS pooling, run on the CPU.
//!
//! The `word` embedder averages the model's vectors of single tokens, each computed on first use.
//! Source of its weights: smooth inverse frequency (Arora et al., ICLR 2017), with the frequency of
//! a token estimated from its rank in the vocabulary by Zipf's law.

mod bert;
mod settings;
mod weights;

use std::collections::BTreeMap;

use ndarray::{ArrayView2, Axis};
use peerage_core::api::search::Embedder;
use tokenizers::{ModelWrapper, Tokenizer, TruncationParams};

use super::engine::text;
use bert::{Bert, Config};
use settings::Pooling;
pub(super) use settings::Settings;

/// How many tokens of a text a model reads if its files do not say.
const TOKENS_DEFAULT: usize = 256;
/// In BERT's English vocabulary, the tokens before this one are unused or special.
const FIRST_RANKED_TOKEN: u32 = 999;
/// The memory of a tokenizer for each token, in bytes. A unigram tokenizer keeps a trie of hash
/// maps; its figure was measured with paraphrase-multilingual-MiniLM-L12-v2.
const TOKEN_BYTES: usize = 150;
const UNIGRAM_TOKEN_BYTES: usize = 1_250;
/// The parameter `a` of smooth inverse frequency.
const SMOOTHING: f32 = 1e-4;

pub(super) struct Model {
    bert: Bert,
    config: Config,
    tokenizer: Tokenizer,
    settings: Settings,
    /// How many tokens of a text it reads.
    max_length: usize,
    /// The token from which on the vocabulary is ordered by frequency.
    first_ranked: u32,
    /// The weighted vector of each token that the `word` embedder has met.
    token_vectors: BTreeMap<u32, Vec<f32>>,
}

impl Model {
    /// Builds the model from its configuration, its tokenizer and its weights.
    pub(super) fn load(
        [config, tokenizer, weights]: [Vec<u8>; 3],
        settings: Settings,
    ) -> Result<Self, String> {
        let config: Config = serde_json::from_slice(&config).map_err(text)?;
        let bert = Bert::load(config, &weights)?;
        drop(weights);
        let mut tokenizer = Tokenizer::from_bytes(tokenizer).map_err(text)?;
        let named = settings.tokens_max.or(tokenizer.get_truncation().map(|it| it.max_length));
        let max_length = named.unwrap_or(TOKENS_DEFAULT).min(config.max_position_embeddings);
        if max_length < 3 {
            return Err(format!("it reads only {max_length} tokens of a text"));
        }
        let truncation = TruncationParams { max_length, ..TruncationParams::default() };
        tokenizer.with_padding(None).with_truncation(Some(truncation)).map_err(text)?;
        if tokenizer.get_vocab_size(false) > config.vocab_size {
            return Err("its tokenizer has more tokens than its weights".to_owned());
        }
        if tokenizer.encode_fast("", true).map_err(text)?.len() != 2 {
            return Err("its tokenizer does not mark the start and the end of a text".to_owned());
        }
        let is_unused =
            |id: &u32| tokenizer.id_to_token(*id).is_some_and(|it| it.starts_with("[unused"));
        let first_ranked = (0..FIRST_RANKED_TOKEN).rfind(is_unused).map_or(0, |id| id + 1);
        let token_vectors = BTreeMap::new();
        Ok(Self { bert, config, tokenizer, settings, max_length, first_ranked, token_vectors })
    }

    /// How it is run, unless that is as the default model is. Vectors of two variants do not mix.
    pub(super) fn variant(&self) -> Option<String> {
        let Settings { pooling, lowercases, .. } = self.settings;
        let own = (pooling == Pooling::Cls, lowercases, self.max_length, self.first_ranked);
        (own != (false, false, TOKENS_DEFAULT, FIRST_RANKED_TOKEN))
            .then(|| format!("{} {} {} {}", own.0, own.1, own.2, own.3))
    }

    pub(super) fn dimensions(&self) -> usize {
        self.config.hidden_size
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let is_unigram = matches!(self.tokenizer.get_model(), ModelWrapper::Unigram(_));
        let token_bytes = if is_unigram { UNIGRAM_TOKEN_BYTES } else { TOKEN_BYTES };
        self.bert.memory_bytes()
            + self.config.vocab_size * token_bytes
            + self.token_vectors.len() * self.dimensions() * size_of::<f32>()
    }

    /// The unit vector of a text, or zeros if the model knows none of its words.
    pub(super) fn embed(&mut self, embedder: Embedder, input: &str) -> Result<Vec<f32>, String> {
        let input = if self.settings.lowercases { &input.to_lowercase() } else { input };
        let encoding = self.tokenizer.encode_fast(input, true).map_err(text)?;
        let ids = encoding.get_ids();
        let vector = match embedder {
            Embedder::Sentence => self.pooled(ids, ids.len())?.concat(),
            Embedder::Word => self.sum_of_tokens(ids)?,
        };
        let length = vector.iter().map(|number| number * number).sum::<f32>().sqrt();
        Ok(vector.iter().map(|number| number / length.max(f32::MIN_POSITIVE)).collect())
    }

    /// The pooled output of the model for each run of `length` tokens.
    fn pooled(&self, ids: &[u32], length: usize) -> Result<Vec<Vec<f32>>, String> {
        let pool = |run: ArrayView2<'_, f32>| match self.settings.pooling {
            Pooling::Mean => run.mean_axis(Axis(0)).expect("a run has tokens").to_vec(),
            Pooling::Cls => run.row(0).to_vec(),
        };
        let output = self.bert.encode(ids, length)?;
        Ok(output.axis_chunks_iter(Axis(0), length).map(pool).collect())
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
        let added = self.tokenizer.get_added_vocabulary().get_added_tokens_decoder();
        if added.get(&id).is_some_and(|token| token.special) {
            return 0.0;
        }
        let rank = id.saturating_sub(self.first_ranked);
        let harmonic_sum = (self.config.vocab_size as f32).ln() + 0.577;
        SMOOTHING / (SMOOTHING + 1.0 / ((rank + 1) as f32 * harmonic_sum))
    }
}
