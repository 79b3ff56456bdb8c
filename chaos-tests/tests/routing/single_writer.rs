//! Promise: no two endpoints of a Backend with `singleWriter` receive clients' data at once, and a switchover refuses nobody.
//!
//! Needs root, BIRD, etcd, MariaDB, Patroni, PostgreSQL, Redis and the tools: curl, ip, nft, tcpdump.

pub(crate) mod data_paths;
pub(crate) mod edits;
pub(crate) mod outages;
pub(crate) mod patroni;
pub(crate) mod recipes;
pub(crate) mod switchover;

use std::net::SocketAddr;
use std::path::Path;

use guideway_chaos_tests::lab::site::{ENDPOINTS, Site};
use guideway_chaos_tests::{api, manifest, page, wait};

/// The box of a Backend's writer and its epoch, once a node reports one that is wanted.
fn wait_for_writer(site: &Site, node: u8, backend: &str, is_wanted: impl Fn(u8) -> bool) -> (u8, u64) {
    let path = api::path_of(&manifest::backend(backend, &[]));
    wait::until(&format!("the writer of {backend}"), || {
        let status =
            site.lab.api(node).get(&path).map_err(|error| error.to_string())?.json()["status"]["writer"].take();
        let endpoint = status["endpoint"]
            .as_str()
            .and_then(|text| text.parse::<SocketAddr>().ok());
        let number = ENDPOINTS
            .into_iter()
            .find(|number| Some(site.lab.v4(*number)) == endpoint.map(|one| one.ip()));
        (number.filter(|number| is_wanted(*number)).zip(status["epoch"].as_u64())).ok_or_else(|| status.to_string())
    })
}

/// Puts the endpoints' addresses in place of the manual's.
fn localize(site: &Site, text: &str) -> String {
    let replace = |text: String, (last, number): (u8, u8)| {
        text.replace(&format!("10.0.0.{last}"), &site.lab.v4(number).to_string())
    };
    (31..).zip(ENDPOINTS).fold(text.to_owned(), replace)
}

/// Applies the manifest with `singleWriter` from a page of the manual.
fn apply_recipe(site: &Site, path: &str) {
    let mut blocks = page::blocks(Path::new(path)).into_iter();
    let block = blocks
        .find(|block| block.text.contains("singleWriter"))
        .expect("a recipe");
    let text = localize(site, &block.text);
    guideway(site, "apply -f -", &format!("<<'END'\n{text}\nEND")).expect("a valid recipe");
}

/// Runs the CLI on node 1. `rest` follows its flags.
fn guideway(site: &Site, arguments: &str, rest: &str) -> Result<String, String> {
    let line = format!("guideway {arguments} --config /etc/guideway/guideway.toml 2>&1 {rest}");
    site.lab.try_run(1, &line)
}

fn set_hold(site: &Site, backend: &str, duration: &str) {
    let mut backend = manifest::backend(backend, &[]);
    backend["spec"] = site.lab.api(1).read(&backend)["spec"].take();
    backend["spec"]["singleWriter"]["holdNewSessions"] = duration.into();
    site.lab.api(1).apply(&backend);
}
