//! Promise: the commands of docs/start/rest-api.md lead from a token to a route that carries traffic, and delete it again.
//!
//! Needs kubectl and the tools: curl.

use std::path::Path;

use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::page::{self, Block};
use guideway_chaos_tests::workload::traffic::Answer;
use guideway_chaos_tests::{Cluster, Endpoint, binary, manifest, wait};

pub(crate) fn rest_guide_commands_work(cluster: &Cluster) {
    let endpoint = Endpoint::start("db", cluster.addresses().endpoint(0));
    let port = cluster.free_port();
    let variables = [
        ("BINARY", binary::guideway().display().to_string()),
        ("PORT", port.to_string()),
        ("SERVER", endpoint.address().to_string()),
        ("SECOND_SERVER", format!("{}:{port}", cluster.addresses().endpoint(1))),
    ];
    let blocks = page::blocks(Path::new("docs/start/rest-api.md"));
    let [token, setup, create, read, change, problems, delete] = blocks.as_slice() else {
        panic!("docs/start/rest-api.md has {} blocks", blocks.len());
    };
    let kubectl = Kubectl::new(cluster.kubeconfig());
    // Each block runs in its own shell, so each needs the definitions.
    let shell = |block: &Block| {
        let script = format!("guideway() {{ \"$BINARY\" \"$@\"; }}\n{}{}", setup.text, block.text);
        kubectl.shell(&script, &variables)
    };
    let run = |block: &Block| {
        shell(block).unwrap_or_else(|failure| panic!("docs/start/rest-api.md:{}: {failure}", block.line))
    };

    // As the demo does, whose servers are on loopback too.
    cluster.api(0).apply(&manifest::any_endpoint_policy("default"));
    run(token);
    wait::until("the token is accepted", || shell(problems));

    run(create);
    cluster.wait_traffic(&[0, 1, 2], port, "the endpoint", |answer| {
        matches!(answer, Answer::Label(_))
    });
    let shows = |block: &Block, text: &str| {
        wait::until(text, || {
            shell(block).and_then(|body| body.contains(text).then_some(()).ok_or(body))
        });
    };
    shows(read, r#""phase":"Serving""#);
    assert!(shell(create).is_err_and(|failure| failure.contains("409")));
    run(change);
    shows(problems, r#""reason":"EndpointDown""#);

    run(delete);
    cluster.wait_traffic(&[0, 1, 2], port, "a closed port", |answer| {
        matches!(answer, Answer::Refused)
    });
}
