//! Promise: `guideway token create --role` gives a token that has this role and no other.

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::{Cluster, Endpoint, manifest};

/// A command line that authenticates with the token alone, at the same node as the administrator.
pub(crate) fn with_token(cluster: &Cluster, name: &str, token: &str) -> CommandLine {
    let mut kubeconfig = String::new();
    for line in std::fs::read_to_string(cluster.kubeconfig())
        .expect("a kubeconfig")
        .lines()
    {
        match line.split_once("client-key-data:") {
            Some((indent, _)) => kubeconfig += &format!("{indent}token: {}\n", token.trim()),
            None if line.contains("client-certificate-data:") => {}
            None => kubeconfig += &format!("{line}\n"),
        }
    }
    let path = cluster.directory().join(name);
    std::fs::write(&path, kubeconfig).expect("a file");
    CommandLine::new(&path)
}

#[test]
fn a_token_has_its_own_role_until_it_is_revoked() {
    let cluster = Cluster::start_single();
    let admin = CommandLine::new(cluster.kubeconfig());
    cluster.api(0).apply(&manifest::namespace("shop"));
    admin.must("get namespace shop");
    let create = |name: &str, flags: &str| {
        let token = admin.must(&format!("token create jane {flags}")).out;
        // A linearizable read, so that the node has applied the token.
        admin.must("get apitokens");
        with_token(&cluster, name, &token)
    };
    let (viewer, editor) = (create("viewer", "--role view"), create("editor", "--role edit -n shop"));
    let endpoint = Endpoint::start("red", cluster.addresses().endpoint(0));
    let expose = format!("expose db --port {} --to {}", cluster.free_port(), endpoint.address());

    assert_eq!(viewer.names("nodes").len(), cluster.size());
    viewer.fails(6, &format!("{expose} -n shop"), "forbidden");
    editor.fails(6, &expose, "forbidden");
    editor.fails(6, &format!("{expose} -n shop"), "is a loopback address");
    cluster.api(0).apply(&manifest::any_endpoint_policy("shop"));
    editor.must(&format!("{expose} -n shop"));
    assert_eq!(viewer.names("gateways -n shop"), ["gateway/db"]);
    editor.must("delete exposedservice db -n shop");
    assert_eq!(admin.must("get gateways -A -o name").out, "");

    let tokens = admin.names("apitokens");
    admin.fails(6, "token create jane --role veiw", "no role named \"veiw\"");
    admin.fails(
        6,
        "token create jane --role view -n nowhere",
        "no namespace \"nowhere\"",
    );
    assert_eq!(admin.names("apitokens"), tokens);

    let bindings = "clusterrolebindings,rolebindings -A -l guideway.dev/token";
    let names = admin.names(bindings);
    let ids: Vec<&str> = names
        .iter()
        .filter_map(|name| Some(name.split_once("/token-")?.1))
        .collect();
    assert_eq!(ids.len(), 2, "{names:?}");
    admin.must(&format!("token revoke {}", ids.join(" ")));
    assert_eq!(admin.must(&format!("get {bindings} -o name")).out, "");
    viewer.exits(6, "get nodes").expect("a revoked token is refused");
}
