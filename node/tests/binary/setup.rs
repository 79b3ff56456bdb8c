//! `init` and `join` write the configuration file from flags. No node runs here, so the default ports are not bound.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::process::{argument, expect};

/// Runs `init` with its files in `directory`, expects an exit code, and returns all output.
async fn init(code: i32, directory: &Path, name: &str, address: &str) -> String {
    let config = argument(&directory.join("etc/guideway.toml"));
    let data = argument(&directory.join("it's \"data\""));
    let files = ["init", "--config", &config, "--data-dir", &data];
    let (out, err) = expect(code, files.into_iter().chain(["--name", name, "--address", address])).await;
    out + &err
}

#[tokio::test]
async fn init_writes_world_readable_configuration() {
    let directory = tempfile::tempdir().expect("a directory");
    let output = init(0, directory.path(), "box-1", "127.0.0.9").await;
    assert!(
        output.starts_with("Wrote ") && output.contains("box-1 is node 1"),
        "{output}"
    );
    let file = directory.path().join("etc/guideway.toml");
    let (effective, _) = expect(0, ["check-config", "--config", &argument(&file)]).await;
    for value in ["\"box-1\"", "\"127.0.0.9:7444\"", "\"127.0.0.9:7443\""] {
        assert!(effective.contains(value), "{value} is missing:\n{effective}");
    }
    assert!(directory.path().join("it's \"data\"/admin.kubeconfig").exists());
    let mode = std::fs::metadata(&file).expect("the file exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o644);
}

#[tokio::test]
async fn existing_configuration_is_never_changed() {
    let directory = tempfile::tempdir().expect("a directory");
    init(0, directory.path(), "box-1", "127.0.0.9").await;
    let read = || std::fs::read_to_string(directory.path().join("etc/guideway.toml")).expect("the file exists");
    let before = read();
    for (code, name, address, expected) in [
        (3, "box-2", "127.0.0.9", "does not match --name"),
        (3, "box-1", "127.0.0.8", "does not match --address"),
        (4, "box-1", "127.0.0.9", "already holds node"),
    ] {
        let output = init(code, directory.path(), name, address).await;
        assert!(output.contains(expected), "{output}");
        assert_eq!(read(), before);
    }
}

#[tokio::test]
async fn invalid_flags_write_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    for (code, name, address, expected) in [
        (2, "Box", "127.0.0.9", "--name: found \"Box\"; must be a name"),
        (2, "a\"\n[log]", "127.0.0.9", "--name: found"),
        (2, "box-1", "0.0.0.0", "--address: found"),
        (2, "box-1", "127.0.0.9:7444", "--address"),
        (5, "box-1", "203.0.113.77", "use an address of this host"),
    ] {
        let output = init(code, directory.path(), name, address).await;
        assert!(output.contains(expected), "{output}");
        assert_eq!(directory.path().read_dir().expect("a directory").count(), 0);
    }
    let (_, err) = expect(2, ["init", "--name", "box-1"]).await;
    assert!(err.contains("--address"), "{err}");
}
