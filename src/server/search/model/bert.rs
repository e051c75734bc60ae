//! The BERT encoder (Devlin et al., 2019), for inference on the CPU.
//!
//! Names of settings and tensors are those of Hugging Face's `BertModel`. A matrix of activations
//! has one row per token. Nothing is padded, so there is no attention mask.

use std::f32::consts::{FRAC_1_SQRT_2, FRAC_2_SQRT_PI};

use ndarray::linalg::general_mat_mul;
use ndarray::{Array1, Array2, ArrayViewMut1, Axis, s};
use rayon::prelude::*;
use serde::Deserialize;

use super::weights::Weights;

const WORD_EMBEDDINGS: &str = "embeddings.word_embeddings.weight";
/// The widest matrix kernel computes this many columns at once.
const KERNEL_COLUMNS: usize = 16;

/// The settings of a model, from its `config.json`.
#[derive(Clone, Copy, Deserialize)]
pub(in crate::search) struct Config {
    pub(in crate::search) vocab_size: usize,
    pub(in crate::search) hidden_size: usize,
    pub(in crate::search) max_position_embeddings: usize,
    num_hidden_layers: usize,
    num_attention_heads: usize,
    intermediate_size: usize,
    type_vocab_size: usize,
    hidden_act: Activation,
    layer_norm_eps: f32,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Activation {
    #[serde(alias = "gelu_python")]
    Gelu,
    #[serde(alias = "gelu_new", alias = "gelu_fast", alias = "gelu_pytorch_tanh")]
    GeluApproximate,
    Relu,
}

pub(in crate::search) struct Bert {
    config: Config,
    words: Array2<f32>,
    positions: Array2<f32>,
    token_types: Array2<f32>,
    norm: LayerNorm,
    layers: Vec<Layer>,
}

struct Layer {
    query: Linear,
    key: Linear,
    value: Linear,
    attention_output: Linear,
    attention_norm: LayerNorm,
    intermediate: Linear,
    output: Linear,
    output_norm: LayerNorm,
}

struct Linear {
    /// One row per input.
    weight: Array2<f32>,
    bias: Array1<f32>,
}

struct LayerNorm {
    weight: Array1<f32>,
    bias: Array1<f32>,
    epsilon: f32,
}

impl Bert {
    /// Builds the encoder from the bytes of a safetensors file.
    pub(in crate::search) fn load(config: Config, file: &[u8]) -> Result<Self, String> {
        let Config { hidden_size, num_attention_heads: heads, .. } = config;
        if hidden_size == 0 || !hidden_size.is_multiple_of(heads) {
            return Err(format!("{heads} attention heads cannot share {hidden_size} dimensions"));
        }
        let weights = &Weights::parse(file, WORD_EMBEDDINGS)?;
        let table = |name, rows| weights.matrix(name, [rows, hidden_size]);
        let layer = |index| Layer::load(weights, &format!("encoder.layer.{index}"), &config);
        let positions = config.max_position_embeddings;
        Ok(Self {
            config,
            words: table(WORD_EMBEDDINGS, config.vocab_size)?,
            positions: table("embeddings.position_embeddings.weight", positions)?,
            token_types: table("embeddings.token_type_embeddings.weight", config.type_vocab_size)?,
            norm: LayerNorm::load(weights, "embeddings", &config)?,
            layers: (0..config.num_hidden_layers).map(layer).collect::<Result<_, _>>()?,
        })
    }

    /// The memory of its matrices, which have 32 bits a number whatever their file had.
    pub(in crate::search) fn memory_bytes(&self) -> usize {
        let Config { hidden_size: narrow, intermediate_size: wide, .. } = self.config;
        let tables = self.words.len() + self.positions.len() + self.token_types.len();
        (tables + self.layers.len() * narrow * (4 * narrow + 2 * wide)) * size_of::<f32>()
    }

    /// The output for each token. Each run of `length` tokens is a text of its own.
    pub(in crate::search) fn encode(
        &self,
        ids: &[u32],
        length: usize,
    ) -> Result<Array2<f32>, String> {
        if length == 0 || length > self.positions.nrows() {
            return Err(format!("the model cannot read a text of {length} tokens"));
        }
        let mut hidden = Array2::zeros((ids.len(), self.config.hidden_size));
        for (index, (mut row, &id)) in hidden.rows_mut().into_iter().zip(ids).enumerate() {
            if id as usize >= self.words.nrows() {
                return Err(format!("token {id} is not in the model's vocabulary"));
            }
            row += &self.words.row(id as usize);
            row += &self.token_types.row(0);
            row += &self.positions.row(index % length);
        }
        let hidden = self.norm.apply(hidden);
        let apply = |hidden, layer: &Layer| layer.apply(&hidden, length, &self.config);
        Ok(self.layers.iter().fold(hidden, apply))
    }
}

impl Layer {
    fn load(weights: &Weights<'_>, layer: &str, config: &Config) -> Result<Self, String> {
        let (narrow, wide) = (config.hidden_size, config.intermediate_size);
        let linear = |name, shape| Linear::load(weights, &format!("{layer}.{name}"), shape);
        let norm = |name| LayerNorm::load(weights, &format!("{layer}.{name}"), config);
        Ok(Self {
            query: linear("attention.self.query", [narrow, narrow])?,
            key: linear("attention.self.key", [narrow, narrow])?,
            value: linear("attention.self.value", [narrow, narrow])?,
            attention_output: linear("attention.output.dense", [narrow, narrow])?,
            attention_norm: norm("attention.output")?,
            intermediate: linear("intermediate.dense", [wide, narrow])?,
            output: linear("output.dense", [narrow, wide])?,
            output_norm: norm("output")?,
        })
    }

    fn apply(&self, input: &Array2<f32>, length: usize, config: &Config) -> Array2<f32> {
        let context = self.attend(input, length, config);
        let attended = self.attention_norm.apply(self.attention_output.apply(&context) + input);
        let wide = self.intermediate.apply(&attended).mapv_into(|x| config.hidden_act.apply(x));
        self.output_norm.apply(self.output.apply(&wide) + &attended)
    }

    /// Multi-head self-attention within each run of `length` tokens.
    #[expect(clippy::cast_precision_loss, reason = "a head has far fewer than 2^24 dimensions")]
    fn attend(&self, input: &Array2<f32>, length: usize, config: &Config) -> Array2<f32> {
        let [queries, keys, values] =
            [&self.query, &self.key, &self.value].map(|to| to.apply(input));
        let width = config.hidden_size / config.num_attention_heads;
        let scale = (width as f32).sqrt().recip();
        let mut context = Array2::zeros(input.dim());
        let mut scores = Array2::zeros((length, length));
        for row in (0..input.nrows()).step_by(length) {
            for column in (0..config.hidden_size).step_by(width) {
                let head = s![row..row + length, column..column + width];
                general_mat_mul(
                    scale,
                    &queries.slice(head),
                    &keys.slice(head).t(),
                    0.0,
                    &mut scores,
                );
                scores.rows_mut().into_iter().for_each(softmax);
                general_mat_mul(
                    1.0,
                    &scores,
                    &values.slice(head),
                    0.0,
                    &mut context.slice_mut(head),
                );
            }
        }
        context
    }
}

impl Linear {
    /// `shape` is that of the file: outputs, then inputs.
    fn load(weights: &Weights<'_>, name: &str, shape: [usize; 2]) -> Result<Self, String> {
        let weight = weights.matrix(&format!("{name}.weight"), shape)?;
        let bias = weights.vector(&format!("{name}.bias"), shape[0])?;
        Ok(Self { weight: weight.t().as_standard_layout().into_owned(), bias })
    }

    fn apply(&self, input: &Array2<f32>) -> Array2<f32> {
        // Each thread computes some columns, so that it reads only its part of the weights.
        let width = self.bias.len().div_ceil(rayon::current_num_threads());
        let width = width.max(1).next_multiple_of(KERNEL_COLUMNS);
        let mut output = Array2::zeros((input.nrows(), self.bias.len()));
        let weights = self.weight.axis_chunks_iter(Axis(1), width);
        let parts: Vec<_> = weights.zip(output.axis_chunks_iter_mut(Axis(1), width)).collect();
        parts.into_par_iter().for_each(|(weight, mut part)| {
            general_mat_mul(1.0, input, &weight, 0.0, &mut part);
        });
        output + &self.bias
    }
}

impl LayerNorm {
    fn load(weights: &Weights<'_>, owner: &str, config: &Config) -> Result<Self, String> {
        let read = |name| weights.vector(&format!("{owner}.LayerNorm.{name}"), config.hidden_size);
        // Models that were converted from TensorFlow have the second names.
        let either = |new, old| read(new).or_else(|error| read(old).or(Err(error)));
        let (weight, bias) = (either("weight", "gamma")?, either("bias", "beta")?);
        Ok(Self { weight, bias, epsilon: config.layer_norm_eps })
    }

    #[expect(clippy::cast_precision_loss, reason = "a row has far fewer than 2^24 numbers")]
    fn apply(&self, mut input: Array2<f32>) -> Array2<f32> {
        let count = input.ncols() as f32;
        for mut row in input.rows_mut() {
            row -= row.sum() / count;
            row /= (row.dot(&row) / count + self.epsilon).sqrt();
            row *= &self.weight;
            row += &self.bias;
        }
        input
    }
}

impl Activation {
    fn apply(self, x: f32) -> f32 {
        match self {
            Self::Gelu => 0.5 * x * (1.0 + libm::erff(x * FRAC_1_SQRT_2)),
            Self::GeluApproximate => {
                let inner = FRAC_2_SQRT_PI * FRAC_1_SQRT_2 * x * (1.0 + 0.044_715 * x * x);
                0.5 * x * (1.0 + inner.tanh())
            }
            Self::Relu => x.max(0.0),
        }
    }
}

fn softmax(mut row: ArrayViewMut1<'_, f32>) {
    let largest = row.fold(f32::MIN, |largest, &x| largest.max(x));
    row.mapv_inplace(|x| (x - largest).exp());
    row /= row.sum();
}
