//! The core uses no I/O, clock or thread.

use std::path::Path;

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

#[test]
fn core_has_no_io_dependencies() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/core");
    let mut files = 0;
    for entry in std::fs::read_dir(&folder).expect("core") {
        let path = entry.expect("entry").path();
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        files += 1;
        let text = std::fs::read_to_string(&path).expect("text");
        for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
            for outside in OUTSIDE {
                assert!(!line.contains(outside), "{}: `{line}` names {outside}", path.display());
            }
            // The core imports no other module of this crate.
            let own = line.matches("crate::").count();
            assert_eq!(own, line.matches("crate::core").count(), "{}: `{line}`", path.display());
        }
    }
    assert!(files >= 6, "only {files} files under {}", folder.display());
}
