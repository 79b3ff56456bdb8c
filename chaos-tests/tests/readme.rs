//! Promise: the README's quick start works as described.
//!
//! Needs kubectl 1.29 or newer; `KUBECTL` names it.

use std::path::Path;

use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::{Cluster, Endpoint, binary, repository};

#[test]
fn quick_start_commands_work() {
    let readme = repository::read(Path::new("README.md"));
    let mut cluster = Cluster::start();
    let kubectl = Kubectl::new(cluster.kubeconfig());
    let run = |start| {
        let done = kubectl.shell(&block(&readme, start), &[]);
        done.unwrap_or_else(|failure| panic!("{failure}"))
    };

    let (endpoint, port) = (
        Endpoint::start("mine", cluster.addresses().endpoint(0)),
        cluster.free_port(),
    );
    let expose = block(&readme, "guideway expose")
        .replace("--port 18000", &format!("--port {port}"))
        .replace("127.0.0.1:8000", &endpoint.address().to_string());
    let script = format!("guideway() {{ \"$BINARY\" \"$@\"; }}\n{expose}");
    let exposed = kubectl.shell(&script, &[("BINARY", binary::guideway().display().to_string())]);
    let exposed = exposed.unwrap_or_else(|failure| panic!("{failure}"));
    assert!(exposed.contains(&cluster.listener(0, port).to_string()), "{exposed}");

    cluster.kill(0);
    cluster.leader(&[1, 2]);
    let roles = run("kubectl config use-context");
    assert!(roles.contains("node-1") && roles.contains(" leader"), "{roles}");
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
    found.unwrap_or_else(|| panic!("README has no block with a line that begins with {start:?}"))
}
