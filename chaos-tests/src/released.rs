//! Fixtures of released versions, in `chaos-tests/released/VERSION/`: how they are recorded and read.
//!
//! `docs/development/api.md` says what they protect and how to record those of a new release.

use std::path::{Path, PathBuf};

use crate::repository;

mod cli;
pub mod data;
pub mod interfaces;
pub mod logs;
mod openapi;
mod runtime;
pub mod services;

/// The directory of each released version, oldest first.
pub fn directories() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(repository::root().join("chaos-tests/released")).expect("the fixtures are there");
    let mut directories: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    directories.retain(|path| path.is_dir());
    directories.sort_by_key(|directory| version(directory));
    assert!(!directories.is_empty(), "no release has fixtures");
    directories
}

/// The version that a release's directory is named after.
fn version(directory: &Path) -> Vec<u32> {
    let name = directory.file_name().expect("a name").to_string_lossy();
    let parts = name.split('.').map(str::parse).collect::<Result<_, _>>();
    parts.unwrap_or_else(|_| panic!("{} is not named after a version, such as 0.3.0", directory.display()))
}
