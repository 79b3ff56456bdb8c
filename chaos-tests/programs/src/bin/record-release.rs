//! Records the fixtures of a release: `GUIDEWAY_BINARY=BINARY record-release DIRECTORY`. See docs/development/api.md.
#![forbid(unsafe_code)]

use std::path::PathBuf;

use guideway_chaos_tests::released::{self, data, interfaces};

fn main() {
    let directory = std::env::args_os().nth(1).map(PathBuf::from);
    let directory = directory.expect("usage: GUIDEWAY_BINARY=BINARY record-release DIRECTORY");
    let previous = interfaces::of_version(&released::version(&directory));
    std::fs::create_dir(&directory).expect("the directory must be new: fixtures of a release never change");
    interfaces::record(&directory, &previous);
    data::record(&directory);
}
