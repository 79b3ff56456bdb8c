//! Promise: the systemd unit in deploy/ is valid and least-privilege, and allows every system call that a node needs.
//!
//! Needs systemd, of which only systemd-analyze is run.

use std::path::{Path, PathBuf};

use guideway_chaos_tests::unit::{UNIT, allowed_calls};
use guideway_chaos_tests::{binary, program, repository};
use tempfile::TempDir;

const INSTALLED: &str = "/usr/local/bin/guideway";

/// The maximum score of `systemd-analyze security`, from 0 (no exposure) to 100. Network access accounts for 12.
const EXPOSURE_AT_MOST: u32 = 22;

/// A copy of the unit that runs this build's binary.
fn unit() -> (TempDir, PathBuf) {
    let text = repository::read(Path::new(UNIT));
    assert!(text.contains(&format!("ExecStart={INSTALLED} run --config ")), "{text}");
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("guideway.service");
    let binary = binary::guideway().display().to_string();
    std::fs::write(&path, text.replace(INSTALLED, &binary)).expect("written");
    (folder, path)
}

#[test]
fn unit_passes_systemd_verify() {
    let (_folder, path) = unit();
    let mut command = program::command("systemd-analyze");
    let output = command.arg("verify").arg(&path).output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    // An unknown directive only causes a warning.
    let about_us: Vec<&str> = said.lines().filter(|line| line.contains("guideway.service")).collect();
    assert!(output.status.success() && about_us.is_empty(), "{said}");
}

#[test]
fn exposure_score_is_low() {
    let (_folder, path) = unit();
    let threshold = format!("--threshold={EXPOSURE_AT_MOST}");
    let mut command = program::command("systemd-analyze");
    let command = command.args(["security", "--offline=true", "--no-pager", &threshold]);
    let report = program::run(command.arg(&path));
    let report = report.unwrap_or_else(|failure| panic!("it exposes more than {EXPOSURE_AT_MOST} tenths: {failure}"));
    assert!(
        report.contains("Overall exposure level for guideway.service"),
        "{report}"
    );
}

#[test]
fn required_system_calls_are_allowed() {
    let allowed = allowed_calls();
    for call in [
        "io_uring_setup",
        "io_uring_enter",
        "io_uring_register",
        "prlimit64",
        "splice",
        "recvmmsg",
        "sendmmsg",
        "fdatasync",
        "fallocate",
        "flock",
        "sched_getaffinity",
        "fchmod",
        "getrandom",
        "memfd_create",
        "capget",
        "setpriority",
        "bpf",
        "execve",
        "sendmsg",
    ] {
        assert!(allowed.contains(call), "the unit forbids {call}");
    }
    for call in ["mount", "init_module", "setuid"] {
        assert!(!allowed.contains(call), "the unit allows {call}");
    }
}
