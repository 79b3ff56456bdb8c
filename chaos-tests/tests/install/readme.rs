//! Promise: the manual's demo works as described.
//!
//! Needs the kubectl of `scripts/kubectl.sh`; `KUBECTL` names it.

use std::path::Path;

use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::process::{self, Process};
use guideway_chaos_tests::{Addresses, Endpoint, binary, repository, wait};
use rustix::process::Signal;
use serde_json::Value;

#[test]
fn quick_start_commands_work() {
    let readme = repository::read(Path::new("docs/start/demo.md"));
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let (_demo, ready) = start_demo(&addresses, directory.path());
    let kubectl = Kubectl::new(Path::new(ready["kubeconfig"].as_str().expect("a path")));

    let (endpoint, port) = (Endpoint::start("mine", addresses.endpoint(0)), addresses.free_port());
    let expose = block(&readme, "guideway expose")
        .replace("--port 18000", &format!("--port {port}"))
        .replace("127.0.0.1:8000", &endpoint.address().to_string());
    let script = format!("guideway() {{ \"$BINARY\" \"$@\"; }}\n{expose}");
    let exposed = kubectl.shell(&script, &[("BINARY", binary::guideway().display().to_string())]);
    let exposed = exposed.unwrap_or_else(|failure| panic!("{failure}"));
    assert!(exposed.contains(&format!("{}:{port}", addresses.base())), "{exposed}");

    let pid = ready["nodes"][0]["pid"].as_u64().and_then(|pid| pid.try_into().ok());
    process::signal(pid.expect("a PID"), Signal::KILL);
    wait::until("another node leads", || {
        let roles = kubectl.shell(&block(&readme, "kubectl config use-context"), &[])?;
        let leads = |line: &str| line.contains(" leader") && !line.contains("node-1");
        (roles.contains("node-1") && roles.lines().any(leads))
            .then_some(())
            .ok_or(roles)
    });
}

/// Returns the process and its ready file.
fn start_demo(addresses: &Addresses, directory: &Path) -> (Process, Value) {
    let (base, ready) = (addresses.base().to_string(), directory.join("ready.json"));
    let [data, file] = [&directory.join("demo"), &ready].map(|path| path.display().to_string());
    let arguments = [
        "demo",
        "--no-endpoints",
        "--base-address",
        &base,
        "--data-dir",
        &data,
        "--ready-file",
        &file,
    ];
    let demo = Process::start(binary::guideway(), arguments);
    let ready = wait::until("the demo is ready", || {
        let text = std::fs::read(&ready).map_err(|_| demo.tail())?;
        serde_json::from_slice(&text).map_err(|error| error.to_string())
    });
    (demo, ready)
}

/// The indented block of `readme` that has a line beginning with `start`.
fn block(readme: &str, start: &str) -> String {
    let mut blocks = vec![String::new()];
    for line in readme.lines() {
        match line.strip_prefix("    ") {
            Some(code) => {
                let last = blocks.last_mut().expect("there is always one");
                last.push_str(code);
                last.push('\n');
            }
            None => blocks.push(String::new()),
        }
    }
    let found = blocks
        .into_iter()
        .find(|block| block.lines().any(|line| line.starts_with(start)));
    found.unwrap_or_else(|| panic!("the page has no block with a line that begins with {start:?}"))
}
