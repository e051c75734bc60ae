//! Stands in for the download in a build without the feature `semantic`.

use std::path::Path;

use crate::cli::failure::Failure;

pub(super) fn fetch(_folder: &Path) -> Result<(), Failure> {
    Err(Failure::Usage("this binary was built without the feature `semantic`".to_owned()))
}
