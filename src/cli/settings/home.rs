//! Expands `~` in paths. A shell does not, in a settings file, a variable or `--flag=~/path`.

use std::path::{Path, PathBuf};

/// Replaces a leading `~` by the home directory. A path that exists as written is kept, so a node
/// whose data is in a folder named `~` still finds it.
pub(crate) fn expand(path: &Path) -> Result<PathBuf, String> {
    expand_to(path, std::env::home_dir())
}

/// [`expand`] for the value of a flag.
pub(crate) fn parser() -> impl clap::builder::TypedValueParser<Value = PathBuf> {
    use clap::builder::{PathBufValueParser, TypedValueParser};
    PathBufValueParser::new().try_map(|path| expand(&path))
}

fn expand_to(path: &Path, home: Option<PathBuf>) -> Result<PathBuf, String> {
    let Some(rest) = path.strip_prefix("~").ok().filter(|_| !path.exists()) else {
        return Ok(path.to_owned());
    };
    let home = home.filter(|home| home.is_absolute());
    let unknown = || format!("cannot expand {}: HOME is not set", path.display());
    Ok(home.ok_or_else(unknown)?.join(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leading_tilde_is_the_home_directory() {
        let expanded = |path: &str| expand_to(Path::new(path), Some("/home/ada".into())).unwrap();
        assert_eq!(expanded("~/data"), Path::new("/home/ada/data"));
        assert_eq!(expanded("~"), Path::new("/home/ada"));
        for path in ["data", "/srv/~/data", "./~", "~data"] {
            assert_eq!(expanded(path), Path::new(path));
        }
        assert!(expand_to(Path::new("~/data"), None).unwrap_err().contains("HOME"));
    }
}
