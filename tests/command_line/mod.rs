//! The command line, its settings and the prompt of `dev`.

mod arguments;
mod data_commands;
mod dev_prompt;
mod output_files;
mod settings;
mod usability;
