//! The core uses no I/O, clock or thread.

use std::path::{Path, PathBuf};

/// Names that are forbidden in the core.
const OUTSIDE: [&str; 12] = [
    "std::fs",
    "std::io",
    "std::os",
    "std::process",
    "std::thread",
    "std::sync::atomic",
    "TcpStream",
    "Instant",
    "SystemTime",
    "rustix",
    "libc",
    "metrics",
];

fn sources(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).expect("a directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths
        .flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] })
        .collect()
}

#[test]
fn core_has_no_io_dependencies() {
    let core = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/core");
    let files = sources(&core);
    assert!(
        files.iter().any(|path| path.parent() != Some(&core)),
        "no nested module was found"
    );
    for path in files.iter().filter(|path| !path.ends_with("tests.rs")) {
        let text = std::fs::read_to_string(path).expect("text");
        for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
            for outside in OUTSIDE {
                assert!(!line.contains(outside), "{}: `{line}` names {outside}", path.display());
            }
            // The core imports no other module of this crate but the slab's allocator.
            let allowed = line.matches("crate::core").count() + line.matches("crate::pages").count();
            assert_eq!(line.matches("crate::").count(), allowed, "{}: `{line}`", path.display());
        }
    }
}
