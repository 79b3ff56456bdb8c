//! The services of the releases that stored only their parts, in `chaos-tests/released/VERSION/services/`.

use std::path::Path;

use serde_json::{Value, json};

use super::data;
use crate::Addresses;
use crate::member::Member;

/// Each service's name, the flags of `guideway expose` that every release has, and the `spec` that they stand for.
pub fn all() -> [(&'static str, &'static str, Value); 5] {
    let [one, two] = ["127.63.2.1:8080", "127.63.2.2:8080"];
    [
        (
            "web",
            "--port 15201 --to 127.63.2.1:8080 --to 127.63.2.2:8080",
            json!({"ports": [15_201], "endpoints": [one, two]}),
        ),
        (
            "dns",
            "--port 15202 --udp --to 127.63.2.1:8080",
            json!({"ports": [15_202], "protocol": "UDP", "endpoints": [one]}),
        ),
        (
            "shop",
            "--port 15203 --sni shop.test --sni www.shop.test --to 127.63.2.1:8080",
            json!({"ports": [15_203], "hostnames": ["shop.test", "www.shop.test"], "endpoints": [one]}),
        ),
        (
            "checked",
            "--port 15204 --check http:/healthz --to 127.63.2.2:8080",
            json!({"ports": [15_204], "check": "http:/healthz", "endpoints": [two]}),
        ),
        (
            "proxied",
            "--port 15205 --forwarding Proxy --check none --to 127.63.2.2:8080",
            json!({"ports": [15_205], "forwarding": "Proxy", "check": "none", "endpoints": [two]}),
        ),
    ]
}

/// Writes a data directory and a backup with these services, from the binary under test.
pub fn record(into: &Path) {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut node = Member::prepare(directory.path(), data::NODE, addresses.base());
    node.guideway(&["init"]).expect("a cluster");
    node.start();
    for (name, flags, _) in all() {
        let line = format!("expose {name} {flags} --no-wait");
        node.guideway(&Vec::from_iter(line.split(' '))).expect("a service");
    }
    node.kill();
    data::save(&node, into);
}
