//! Records the fixtures of a release with the binary in `GUIDEWAY_BINARY`. See docs/development/api.md.
#![forbid(unsafe_code)]

use std::path::Path;

use guideway_chaos_tests::released::{data, interfaces, logs, services};

const USAGE: &str = "usage: record-release interfaces | data DIRECTORY | services DIRECTORY | cluster DIRECTORY | finalized DIRECTORY EARLIER_RELEASE";

fn main() {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["interfaces"] => interfaces::record(),
        ["data", directory] => data::record(create(directory)),
        ["services", directory] => services::record(create(directory)),
        ["cluster", directory] => logs::record_cluster(create(directory)),
        ["finalized", directory, earlier] => logs::record_finalized(create(directory), Path::new(earlier)),
        _ => panic!("{USAGE}"),
    }
}

fn create(directory: &str) -> &Path {
    let directory = Path::new(directory);
    assert!(!directory.exists(), "the fixtures of a release never change");
    std::fs::create_dir_all(directory).expect("a directory");
    directory
}
