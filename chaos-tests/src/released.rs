//! Fixtures of released versions, in `chaos-tests/released/VERSION/`: how they are recorded and read.
//!
//! `docs/compatibility.md` says what they protect and how to record those of a new release.

use std::path::PathBuf;

use crate::repository;

mod cli;
pub mod data;
pub mod interfaces;
mod openapi;
mod runtime;

/// The directory of each released version, oldest first.
pub fn directories() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(repository::root().join("chaos-tests/released")).expect("the fixtures are there");
    let mut directories: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    directories.sort();
    assert!(!directories.is_empty(), "no release has fixtures");
    directories
}
