//! Output and exit codes of one-shot commands.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use guideway_chaos_tests::Addresses;
use guideway_identity::{Digest, JoinToken};
use rustls_pki_types::UnixTime;
use tempfile::TempDir;

use crate::process::{argument, expect};

/// A configuration file in a directory of its own, on addresses of its own.
struct Fixture {
    directory: TempDir,
    block: Addresses,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture {
            directory: tempfile::tempdir().expect("a temporary directory"),
            block: Addresses::claim(),
        }
    }

    fn data_dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn write(&self, text: &str) -> String {
        let path = self.directory.path().join("guideway.toml");
        std::fs::write(&path, text).expect("the directory is writable");
        argument(&path)
    }

    fn valid(&self) -> String {
        let host = self.block.host(1);
        self.write(&format!(
            "name = \"node-1\"\ndata_dir = \"{}\"\n\
             peer.listen = \"{host}:7444\"\napi.listen = \"{host}:7443\"\nmetrics.listen = \"{host}:7445\"\n",
            self.data_dir().display()
        ))
    }
}

#[tokio::test]
async fn version_and_usage() {
    let (out, _) = expect(0, ["--version"]).await;
    assert_eq!(out, concat!("guideway ", env!("CARGO_PKG_VERSION"), "\n"));
    let (out, _) = expect(0, ["--help"]).await;
    assert!(out.contains("Exit codes:") && out.contains("guideway demo"), "{out}");
    expect(2, ["frobnicate"]).await;
    let (_, err) = expect(2, ["join", "--token", "t", "--member", "nowhere"]).await;
    assert!(err.contains("must be HOST:PORT"), "{err}");
    let (_, err) = expect(2, ["demo", "--base-address", "10.0.0.1"]).await;
    assert!(err.contains("127.0.0.0/8"), "{err}");
}

#[tokio::test]
async fn invalid_configuration_prints_every_error() {
    let fixture = Fixture::new();
    let file = fixture.write("name = \"Node\"\ncolour = 1\n[api]\nlisten = \"0.0.0.0\"\n");
    for command in [["check-config", "--config"], ["run", "--config"], ["init", "--config"]] {
        let (out, err) = expect(3, [command[0], command[1], &file]).await;
        assert_eq!(out, "");
        let lines: Vec<&str> = err.lines().collect();
        assert!(lines[0].contains(":1:8: name: found \"Node\"; must be a name"), "{err}");
        assert!(lines[1].contains(":2:1: colour: no such key"), "{err}");
        assert!(
            lines[2].contains(":4:10: api.listen: found \"0.0.0.0\"; must be"),
            "{err}"
        );
        assert!(lines[3].starts_with("3 errors; nothing was started."), "{err}");
    }
    assert!(!fixture.data_dir().exists());
}

#[tokio::test]
async fn printed_configurations_are_valid() {
    let fixture = Fixture::new();
    let (explained, _) = expect(0, ["check-config", "--explain"]).await;
    let file = fixture.write(&explained);
    let (effective, _) = expect(0, ["check-config", "--config", &file]).await;
    assert!(effective.starts_with(&format!("# {file} is valid.")), "{effective}");
    let file = fixture.write(&effective);
    expect(0, ["check-config", "--config", &file]).await;
}

#[tokio::test]
async fn completions_list_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let (out, _) = expect(0, ["completions", shell]).await;
        assert!(
            out.contains("check-config") && !out.contains("stop-with\\["),
            "{shell}: {out}"
        );
    }
}

#[tokio::test]
async fn failed_status_names_the_server() {
    let fixture = Fixture::new();
    let file = fixture.valid();
    let (_, err) = expect(3, ["status", "--config", &file]).await;
    assert!(
        err.contains("admin.kubeconfig") && err.contains("--kubeconfig"),
        "{err}"
    );
    expect(0, ["init", "--config", &file]).await;
    let (_, err) = expect(6, ["status", "--config", &file]).await;
    let url = format!("https://{}:7443", fixture.block.host(1));
    assert!(err.contains(&url) && err.contains("request to "), "{err}");
    assert!(err.contains("--server URL"), "{err}");
    let kubeconfig = argument(&fixture.data_dir().join("admin.kubeconfig"));
    let (_, err) = expect(6, ["status", "--server", "not a url", "--kubeconfig", &kubeconfig]).await;
    assert!(err.contains("https://127.0.0.1:7443"), "{err}");
}

#[tokio::test]
async fn uninitialized_node_suggests_init_or_join() {
    let fixture = Fixture::new();
    let file = fixture.valid();
    let (_, err) = expect(4, ["run", "--config", &file]).await;
    assert!(err.contains(&argument(&fixture.data_dir())), "{err}");
    assert!(err.contains("init") && err.contains("join"), "{err}");
}

#[tokio::test]
async fn failed_join_names_the_member() {
    let fixture = Fixture::new();
    let file = fixture.valid();
    let member = format!("{}:7444", fixture.block.host(9));
    let (_, err) = expect(6, ["join", "--config", &file, "--token", &token(), "--member", &member]).await;
    assert!(err.contains(&format!("join through {member}")), "{err}");
    let (_, err) = expect(6, ["join", "--config", &file, "--token", &token()]).await;
    assert!(err.contains("--member HOST:PORT"), "{err}");
    let (_, err) = expect(2, ["join", "--config", &file, "--token", "gwt_not_this"]).await;
    assert!(
        err.contains("copy the whole token") && !err.contains("not_this"),
        "{err}"
    );
}

/// A token without member addresses.
fn token() -> String {
    let expires = UnixTime::since_unix_epoch(Duration::from_secs(4_000_000_000));
    let token = JoinToken::create(Digest::of(b"some authority"), Vec::new(), expires);
    token.expect("random bytes").text()
}

#[tokio::test]
async fn init_writes_owner_only_kubeconfig() {
    let fixture = Fixture::new();
    let file = fixture.valid();
    let (out, _) = expect(0, ["init", "--config", &file]).await;
    let path = fixture.data_dir().join("admin.kubeconfig");
    assert!(out.contains(&argument(&path)), "{out}");
    let mode = path.metadata().expect("exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let text = std::fs::read_to_string(&path).expect("text");
    assert!(
        text.contains(&format!("server: \"https://{}:7443\"", fixture.block.host(1))),
        "{text}"
    );
}

#[tokio::test]
async fn local_commands_report_missing_node() {
    let fixture = Fixture::new();
    let file = fixture.valid();
    for command in [
        &["invite", "--config", &file][..],
        &["certs", "rotate", "--config", &file],
    ] {
        let (_, err) = expect(4, command).await;
        assert!(err.contains(&argument(&fixture.data_dir())), "{err}");
    }
    expect(0, ["init", "--config", &file]).await;
    let (_, err) = expect(6, ["invite", "--config", &file]).await;
    assert!(err.contains("is it running?"), "{err}");
}

#[tokio::test]
async fn initialized_directory_rejects_init_and_join() {
    let fixture = Fixture::new();
    let file = fixture.valid();
    let (out, _) = expect(0, ["init", "--config", &file]).await;
    assert!(out.contains("node-1 is node 1"), "{out}");
    assert!(out.contains(&format!("guideway run --config {file}")), "{out}");
    let (_, err) = expect(4, ["init", "--config", &file]).await;
    assert!(err.contains(&argument(&fixture.data_dir())), "{err}");
    let member = format!("{}:7444", fixture.block.host(9));
    let (_, err) = expect(4, ["join", "--config", &file, "--token", &token(), "--member", &member]).await;
    assert!(err.contains(&argument(&fixture.data_dir())), "{err}");
}

#[tokio::test]
async fn bind_error_names_configuration_key() {
    let fixture = Fixture::new();
    let file = fixture.valid();
    expect(0, ["init", "--config", &file]).await;
    for (key, port) in [("metrics.listen", 7445), ("peer", 7444), ("api.listen", 7443)] {
        let taken = std::net::TcpListener::bind((fixture.block.host(1), port)).expect("the address is free");
        let (_, err) = expect(5, ["run", "--config", &file]).await;
        let address = taken.local_addr().expect("it is bound").to_string();
        let line = err.lines().last().unwrap_or_default();
        assert!(line.contains(key) && line.contains(&address), "{err}");
    }
}

/// Runs `guideway check-host` under a limit of descriptors; its exit code and what it prints.
async fn check_host(descriptors: u32, arguments: &[&str]) -> (i32, String) {
    let line = format!("ulimit -n {descriptors}; exec \"$0\" check-host \"$@\"");
    let command = tokio::process::Command::new("sh")
        .args(["-c", &line, env!("CARGO_BIN_EXE_guideway")])
        .args(arguments)
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(crate::wait::DEADLINE, command).await;
    let output = output.expect("in time").expect("started");
    let code = output.status.code().expect("finishes before the timeout");
    (code, String::from_utf8(output.stdout).expect("text"))
}

#[tokio::test]
async fn check_host_reports_remedies() {
    let fixture = Fixture::new();
    let file = fixture.valid();
    let (code, text) = check_host(256, &["--config", &file]).await;
    assert_eq!(code, 1, "{text}");
    let lines: Vec<&str> = text.lines().collect();
    let index = lines
        .iter()
        .position(|line| line.starts_with("CHANGE  file descriptor limit"));
    let index = index.unwrap_or_else(|| panic!("256 descriptors are few: {text}"));
    assert!(lines[index].ends_with(": 256"), "{text}");
    for (offset, beginning) in [
        (1, "        wanted  "),
        (2, "        why     "),
        (3, "        set     "),
    ] {
        assert!(lines[index + offset].starts_with(beginning), "{text}");
    }
    assert!(
        text.contains("ok      data directory permissions: ") && text.contains(" does not exist yet\n"),
        "{text}"
    );
    // A world-readable data directory.
    let data = fixture.data_dir();
    std::fs::create_dir(&data).expect("created");
    std::fs::set_permissions(&data, std::fs::Permissions::from_mode(0o755)).expect("set");
    let (code, text) = check_host(256, &["--config", &file, "--json"]).await;
    assert_eq!(code, 1, "{text}");
    let report: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let items = report["items"].as_array().expect("items").iter();
    let directory = items
        .clone()
        .find(|item| item["name"] == "data folder")
        .expect("the check is listed");
    assert_eq!(directory["verdict"], "change");
    assert!(
        directory["found"].as_str().expect("text").ends_with(" has mode 0755"),
        "{directory}"
    );
    assert!(
        items
            .clone()
            .all(|item| item["set"].as_str().is_some_and(|line| !line.is_empty())),
        "{text}"
    );
    assert_eq!(
        std::fs::read_dir(&data).expect("read").count(),
        0,
        "nothing is left behind"
    );
}

#[tokio::test]
async fn data_directory_is_owner_only() {
    let fixture = Fixture::new();
    let file = fixture.valid();
    expect(0, ["init", "--config", &file]).await;
    let mode = |path: &std::path::Path| std::fs::metadata(path).expect("exists").permissions().mode() & 0o777;
    let data = fixture.data_dir();
    assert_eq!(mode(&data), 0o700);
    assert_eq!(mode(&data.join("admin.kubeconfig")), 0o600);
    let (_, text) = check_host(256, &["--config", &file]).await;
    assert!(
        text.contains("ok      data directory permissions: ") && text.contains(" has mode 0700\n"),
        "{text}"
    );
}
