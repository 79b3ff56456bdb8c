//! Podman with a private store, and containers with the settings of the Quadlet unit in `deploy/`. Needs root.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::{binary, program, repository};

/// A store with the image of this build. Dropping it removes its containers.
#[derive(Debug)]
pub struct Podman {
    directory: TempDir,
}

/// The words of a key of the Quadlet unit.
pub fn quadlet(key: &str) -> Vec<String> {
    let text = repository::read(Path::new("deploy/container/guideway.container"));
    let values = text
        .lines()
        .filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    values.flat_map(str::split_whitespace).map(str::to_owned).collect()
}

impl Podman {
    /// Builds the image and loads it.
    pub fn with_image() -> Podman {
        let podman = Podman {
            directory: tempfile::tempdir().expect("a directory"),
        };
        let mut build = Command::new(repository::root().join("scripts/image.py"));
        let archive = program::must(build.arg(binary::guideway()).arg(podman.directory.path()));
        program::must(podman.command().args(["load", "--input", archive.trim()]));
        podman
    }

    /// `podman`, for a machine that may have neither systemd nor overlayfs.
    pub fn command(&self) -> Command {
        let mut command = program::command("podman");
        for directory in ["root", "runroot", "tmpdir"] {
            command
                .arg(format!("--{directory}"))
                .arg(self.directory.path().join(directory));
        }
        command.args("--storage-driver=vfs --runtime=runc --cgroup-manager=cgroupfs --events-backend=none".split(' '));
        command
    }

    /// `podman run` with the unit's settings, these flags and a volume of this name. It uses the network of the calling thread.
    pub fn run(&self, volume: &str, flags: &[String], arguments: &[&str]) -> Result<String, String> {
        let mut command = self.command();
        // The unit's limit may be above this machine's.
        command.args(["run", "--ulimit=nofile=4096:4096", "--ulimit=nproc=4096:4096"]);
        for (key, flag) in [
            ("Network", "--network"),
            ("ReadOnly", "--read-only"),
            ("NoNewPrivileges", "--security-opt=no-new-privileges"),
            ("DropCapability", "--cap-drop"),
        ] {
            command.arg(format!("{flag}={}", quadlet(key).concat()));
        }
        let mount = quadlet("Volume").concat();
        command.arg(format!("--volume={}", mount.replacen("guideway", volume, 1)));
        program::run(command.args(flags).args(quadlet("Image")).args(arguments))
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        program::run(self.command().args(["rm", "--all", "--force", "--time=0"])).ok();
    }
}
