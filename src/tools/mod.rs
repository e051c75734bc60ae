//! The data tools: backup, restore, import and export, as a library below the command line.
//!
//! The library knows no terminal. It reaches nodes only through [`client::Nodes`], and everything
//! else only through [`host::Host`], so a test can replace both and inject faults (`tests/`).
//! `cli/host/` has the real implementations. Messages still name the flags that solve a problem.
//!
//! Restore and import start a thread for each connection, which the operating system schedules.
//! Backup and export run on the caller's thread alone.
//!
//! Each module uses only those in later rows:
//!
//! | module | job |
//! | --- | --- |
//! | `restore`, `export` | write a backup to a cluster; write a cluster in a foreign format |
//! | `backup`, `import` | write and read backups; load a file or another server |
//! | `json_lines` | the lines that export writes and import reads |
//! | `parts` | collections that are larger than one request |
//! | `pages`, `client` | the replies to scans; requests, their levels and their retries |
//! | `output_file` | the one way in which a command writes a file |
//! | `host` | the interfaces to files, time, randomness, other servers and the user |
//! | `failure`, `text`, `spreadsheet` | errors, and the formatting of text |
//! | `redaction` | keeps credentials out of errors |

pub(crate) mod backup;
pub(crate) mod client;
pub(crate) mod export;
pub(crate) mod failure;
pub(crate) mod host;
pub(crate) mod import;
pub(crate) mod json_lines;
pub(crate) mod output_file;
pub(crate) mod pages;
pub(crate) mod parts;
pub(crate) mod redaction;
pub(crate) mod restore;
pub(crate) mod spreadsheet;
#[cfg(test)]
mod tests;
pub(crate) mod text;
