//! Promise: the Debian package passes lintian, installs into a fresh Debian system and serves a route there; the tarball is complete.
//!
//! Needs root, and the packaging programs, and the tools: ip.

use std::path::{Path, PathBuf};
use std::process::Command;

use guideway_chaos_tests::{binary, program, repository};

/// Runs a script on the binary of this build. Not `program::command`: apt may need a proxy, and the first download takes long.
fn script(path: &str) -> Command {
    let mut command = Command::new(repository::root().join(path));
    command.env("GUIDEWAY_BINARY", binary::guideway());
    command.env("DEBEMAIL", "test@example.com");
    command
}

/// Builds the package and the tarball in `directory`.
fn package(directory: &Path) -> (PathBuf, PathBuf) {
    let mut command = script("scripts/package.sh");
    command.env("PACKAGE_FORMATS", "deb tarball");
    let paths = program::must(command.env("PACKAGE_DIR", directory).env("PACKAGE_GZIP_LEVEL", "1"));
    let (deb, tarball) = paths.trim().split_once('\n').expect("two paths");
    (deb.into(), tarball.into())
}

#[test]
fn the_package_serves_a_route_in_a_fresh_debian_root() {
    let output = program::must(script("scripts/package/test.sh").arg("chroot"));
    assert!(output.ends_with("passed\n"), "{output}");
}

#[test]
fn lintian_reports_no_error() {
    let directory = tempfile::tempdir().expect("a directory");
    let (deb, _) = package(directory.path());
    program::must(Command::new("lintian").args(["--fail-on", "error"]).arg(deb));
}

#[test]
fn the_sbom_lists_what_is_shipped_and_no_test_tools() {
    let sbom: serde_json::Value = serde_json::from_str(&program::must(&mut script("scripts/sbom.py"))).expect("JSON");
    let components = sbom["components"].as_array().expect("a list");
    let find = |name: &str| components.iter().find(|component| component["name"] == name);
    for name in ["openraft", "rustls", "react"] {
        let found = find(name).unwrap_or_else(|| panic!("{name} is missing"));
        assert!(
            found["hashes"][0].is_object() && found["licenses"][0].is_object(),
            "{found}"
        );
    }
    assert_eq!([find("proptest"), find("vitest")], [None, None]);
}

#[test]
fn the_tarball_unpacks_into_a_prefix() {
    let directory = tempfile::tempdir().expect("a directory");
    let (_, tarball) = package(directory.path());
    let prefix = directory.path().join("prefix");
    std::fs::create_dir(&prefix).expect("a directory");
    let mut tar = program::command("tar");
    program::must(
        tar.current_dir(&prefix)
            .args(["--strip-components=1", "-xf"])
            .arg(tarball),
    );
    for file in [
        "lib/systemd/system/guideway.service",
        "lib/sysctl.d/00-guideway.conf",
        "share/bash-completion/completions/guideway",
        "share/doc/guideway/LICENSE",
        "share/doc/guideway/operations/README.md",
        "share/doc/guideway/project/deploy/README.md",
        "share/guideway/grafana/guideway.json",
        "share/guideway/prometheus/guideway-rules.yml",
    ] {
        assert!(prefix.join(file).is_file(), "{file} is missing");
    }
    let page = program::must(program::command("zcat").arg(prefix.join("share/man/man1/guideway-join.1.gz")));
    assert!(page.contains(".SH OPTIONS") && page.contains("token"), "{page}");
    let mut guideway = Command::new(prefix.join("bin/guideway"));
    let example = prefix.join("share/doc/guideway/examples/guideway.toml");
    program::must(guideway.args(["check-config", "--config"]).arg(example));
}
