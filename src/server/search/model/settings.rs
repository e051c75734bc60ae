//! How a model must be run, according to the files that Hugging Face's libraries save with it.
//!
//! Whatever would make the encoder's vectors differ from those libraries' is refused.
//!
//! `config.json` and `model.safetensors` must hold the `model_type` `bert` (not `RoBERTa`, `MPNet`
//! or a decoder), with absolute positions and GELU or `ReLU`. `tokenizer.json` must mark the start
//! and end of a text. These files are optional:
//!
//! * `1_Pooling/config.json` chooses mean pooling, the default, or CLS.
//! * `sentence_bert_config.json` sets `do_lower_case` and `max_seq_length`, by default the
//!   tokenizer's limit or 256.
//! * `modules.json` may name Transformer, Pooling and Normalize.
//! * `config_sentence_transformers.json` must have no default prompt.

use std::io::ErrorKind;
use std::path::Path;

use serde_json::Value;

use super::TOKENS_DEFAULT;

/// The origin of the default model. `model fetch` installs it without its settings, and its
/// tokenizer names a lower limit than they do.
const DEFAULT_ORIGIN: &str = "nreimers/MiniLM-L6-H384-uncased";

/// The settings around the encoder.
#[derive(Clone, Copy, Debug)]
pub(in crate::search) struct Settings {
    pub(super) pooling: Pooling,
    /// How many tokens of a text are read; `None` leaves that to the tokenizer.
    pub(super) tokens_max: Option<usize>,
    pub(super) lowercases: bool,
}

/// How the outputs for the tokens become one vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pooling {
    Mean,
    /// The output for the first token.
    Cls,
}

impl Settings {
    pub(in crate::search) fn read(folder: &Path) -> Result<Self, String> {
        // Loading the encoder reports a damaged configuration.
        let config = json(folder, "config.json").unwrap_or_default();
        for (name, supported) in [
            ("model_type", Value::from("bert")),
            ("position_embedding_type", "absolute".into()),
            ("is_decoder", false.into()),
            ("auto_map", Value::Null),
        ] {
            if !config[name].is_null() && config[name] != supported {
                return Err(format!("its {name} is {}", config[name]));
            }
        }
        let prompts = json(folder, "config_sentence_transformers.json")?;
        if let Some(name) = prompts["default_prompt_name"].as_str()
            && prompts["prompts"][name] != ""
        {
            return Err(format!("it needs the prompt {name}"));
        }
        let sentence = json(folder, "sentence_bert_config.json")?;
        let tokens_max = sentence["max_seq_length"].as_u64().and_then(|it| it.try_into().ok());
        let is_default = config["_name_or_path"] == DEFAULT_ORIGIN;
        Ok(Self {
            pooling: pooling(&pooling_config(folder)?)?,
            tokens_max: tokens_max.or(is_default.then_some(TOKENS_DEFAULT)),
            lowercases: sentence["do_lower_case"] == true,
        })
    }
}

/// The settings of the pooling module. No other module may change the direction of a vector.
fn pooling_config(folder: &Path) -> Result<Value, String> {
    if folder.join("2_Dense").exists() {
        return Err("it has the module Dense".to_owned());
    }
    let mut config = json(folder, "1_Pooling/config.json")?;
    for module in json(folder, "modules.json")?.as_array().into_iter().flatten() {
        let [class, path] = ["type", "path"].map(|it| module[it].as_str().unwrap_or_default());
        match class.rsplit('.').next().unwrap_or_default() {
            "Transformer" | "Normalize" => {}
            "Pooling" => {
                config = json(&folder.join(path), "config.json")?;
                if config.is_null() {
                    return Err(format!("{path}/config.json is missing"));
                }
            }
            other => return Err(format!("it has the module {other}")),
        }
    }
    Ok(config)
}

fn pooling(config: &Value) -> Result<Pooling, String> {
    let Some(entries) = config.as_object() else { return Ok(Pooling::Mean) };
    let switches = entries.iter().filter(|(_, is_on)| **is_on == true);
    let switches = switches.filter_map(|(name, _)| name.strip_prefix("pooling_mode_"));
    let named = &config["pooling_mode"];
    let named = named.as_array().map_or(std::slice::from_ref(named), Vec::as_slice);
    let modes: Vec<&str> = switches.chain(named.iter().filter_map(Value::as_str)).collect();
    match modes[..] {
        // These differ only in the length of the vector.
        ["mean" | "mean_tokens" | "mean_sqrt_len_tokens"] => Ok(Pooling::Mean),
        ["cls" | "cls_token"] => Ok(Pooling::Cls),
        _ => Err(format!("its pooling is {modes:?}")),
    }
}

/// The contents of a file, or null if there is none.
fn json(folder: &Path, name: &str) -> Result<Value, String> {
    match std::fs::read(folder.join(name)) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| format!("{name}: {error}")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Value::Null),
        Err(error) => Err(format!("{name}: {error}")),
    }
}
