//! Paths of this build's binaries.

use std::path::PathBuf;

/// This build's `guideway`, or `GUIDEWAY_BINARY`. Panics if it is not built.
pub fn guideway() -> PathBuf {
    if let Some(path) = std::env::var_os("GUIDEWAY_BINARY") {
        return PathBuf::from(path);
    }
    built("guideway", "guideway-node")
}

/// The node binary with injected bugs, for negative controls. Panics if it is not built.
pub fn mutant() -> PathBuf {
    built("guideway-mutant", "guideway-mutant")
}

/// The standalone echo server. Panics if it is not built.
pub fn endpoint() -> PathBuf {
    built("endpoint", "guideway-programs")
}

fn built(name: &str, package: &str) -> PathBuf {
    // A test runs as target/PROFILE/build/PACKAGE/HASH/out/NAME-HASH, a program as target/PROFILE/NAME.
    let own = std::env::current_exe().expect("a process knows its own path");
    let folder = own.parent().expect("an executable has a directory");
    let profile = match folder.file_name() {
        Some(name) if name == "out" => folder.ancestors().nth(4).expect("a test is below target/PROFILE"),
        _ => folder,
    };
    let path = profile.join(name);
    assert!(
        path.exists(),
        "{} is not built; run: cargo build -p {package}",
        path.display()
    );
    path
}
