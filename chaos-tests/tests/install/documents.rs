//! Promise: every manifest in the documentation is accepted unchanged, and takes effect.
//!
//! Needs root, which binds low ports, and kubectl, and the tools: ip.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write, read_to_string};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use guideway_chaos_tests::api::condition_of;
use guideway_chaos_tests::boxes::Boxes;
use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::page::{self, Block};
use guideway_chaos_tests::{Cluster, binary, repository, wait};
use serde_json::Value;

#[test]
fn documented_manifests_take_effect() {
    // The pages have IPAddressPools, whose addresses must not be announced on the real network.
    let boxes = Boxes::make(1);
    boxes.enter(1);
    let cluster = Cluster::start_single();
    let kubectl = Kubectl::new(cluster.kubeconfig());
    let mut applied: BTreeMap<String, usize> = BTreeMap::new();
    for path in pages() {
        let mut is_dirty = false;
        for block in page::blocks(&path) {
            let place = format!("{}:{}", path.display(), block.line);
            match block.language.as_str() {
                // Storing an issuer would contact its server.
                "yaml" if block.text.contains("kind: ACMEIssuer") => {
                    let script = format!("kubectl apply --dry-run=server -f - <<'END'\n{}\nEND\n", block.text);
                    (kubectl.shell(&script, &[])).unwrap_or_else(|failure| panic!("{place}: {failure}"));
                }
                // It needs a certificate, and has a test of its own.
                "yaml" if path.ends_with("edge.md") => continue,
                "yaml" => {
                    apply(&kubectl, &block, &place);
                    *applied.entry(path.display().to_string()).or_default() += 1;
                }
                // The commands of debugging.md have a test of their own.
                "sh" if !path.ends_with("debugging.md") => run(&kubectl, &block, &place),
                _ => continue,
            }
            is_dirty = true;
        }
        if is_dirty {
            clean(&kubectl);
        }
    }
    let protocols = applied.keys().filter(|page| page.contains("/protocols/")).count();
    assert_eq!(protocols, 9, "the protocols have their manifests: {applied:?}");
}

#[test]
fn file_of_the_readme_serves_its_site_and_redirect_on_one_address() {
    let boxes = Boxes::make(1);
    boxes.enter(1);
    let cluster = Cluster::start_single();
    let kubectl = Kubectl::new(cluster.kubeconfig());
    let blocks = page::blocks(Path::new("README.md"));
    let file = blocks.iter().find(|block| block.language == "yaml").expect("a file");
    for addresses in ["192.0.2.100", "192.0.2.110-192.0.2.119"] {
        let text = format!("guideway pool create public {addresses}");
        run(&kubectl, &Block { text, ..file.clone() }, addresses);
        apply(&kubectl, file, addresses);
        let [site, redirect, database] = [("shop", 443), ("http", 80), ("postgres", 5432)].map(|(name, port)| {
            wait::until(name, || {
                let path = "jsonpath={.status.addresses[0].value}";
                let text = kubectl.run(&["get", "gateway", name, "-o", path])?;
                let address = SocketAddr::new(text.trim().parse().map_err(|_| text.clone())?, port);
                // The database's ACL resets this client.
                match TcpStream::connect(address) {
                    Err(error) if error.kind() != ErrorKind::ConnectionReset => Err(error.to_string()),
                    Ok(_) | Err(_) => Ok(address),
                }
            })
        });
        assert_eq!(site.ip(), redirect.ip(), "{addresses}");
        assert_eq!(site.ip() == database.ip(), !addresses.contains('-'), "{addresses}");
        let mut client = TcpStream::connect(redirect).expect("it listens");
        (client.write_all(b"GET /cart HTTP/1.1\r\nHost: shop.example.com\r\n\r\n")).expect("a request");
        let answer = read_to_string(client).expect("an answer");
        assert!(
            answer.starts_with("HTTP/1.1 308") && answer.contains("https://shop.example.com/cart"),
            "{answer}"
        );
        clean(&kubectl);
    }
}

/// Every page of docs/, and README.
fn pages() -> Vec<std::path::PathBuf> {
    let mut pages = repository::files_with_extension("md");
    pages.retain(|path| path.starts_with("docs") || path == Path::new("README.md"));
    pages
}

fn apply(kubectl: &Kubectl, block: &Block, place: &str) {
    let name = "page.yaml";
    let has_services = block.text.contains("kind: ExposedService");
    if has_services {
        let text = format!("guideway apply -f - <<'END'\n{}END\n", block.text);
        run(kubectl, &Block { text, ..block.clone() }, place);
    } else {
        (kubectl.apply(name, &block.text)).unwrap_or_else(|failure| panic!("{place}: {failure}"));
    }
    let kinds = "gateways,tcproutes,udproutes,tlsroutes,clienttrafficpolicies,backendtrafficpolicies";
    let stored = || match has_services {
        true => kubectl.run(&["get", kinds, "-o", "json"]),
        false => kubectl.get(name),
    };
    wait::until(&format!("{place} is in force"), || {
        let list: Value = serde_json::from_str(&stored()?).map_err(|error| error.to_string())?;
        let items = list["items"].as_array().cloned().unwrap_or_else(|| vec![list]);
        assert!(!items.is_empty(), "{place}: no objects");
        items.iter().try_for_each(in_force)
    });
}

/// Checks that an object's standard conditions are True.
fn in_force(object: &Value) -> Result<(), String> {
    let generation = &object["metadata"]["generation"];
    let (conditions, wanted): (&Value, &[&str]) = match object["kind"].as_str().unwrap_or_default() {
        // The nodes share a host, so only one of them can bind the page's address.
        "Gateway" if object["spec"]["addresses"].is_array() => (&object["status"]["conditions"], &["Accepted"]),
        "Gateway" => (&object["status"]["conditions"], &["Accepted", "Programmed"]),
        "TCPRoute" | "UDPRoute" | "TLSRoute" => (
            &object["status"]["parents"][0]["conditions"],
            &["Accepted", "ResolvedRefs"],
        ),
        "BackendTrafficPolicy" | "ClientTrafficPolicy" | "BackendTLSPolicy" => {
            (&object["status"]["ancestors"][0]["conditions"], &["Accepted"])
        }
        "OIDCProvider" => return Ok(()),
        "IPAddressPool" | "Ban" | "Backend" | "Namespace" | "Secret" | "Service" | "EndpointSlice"
        | "ExposurePolicy" | "ResourceQuota" => {
            return Ok(());
        }
        other => panic!("{other} has no rule in this test"),
    };
    wanted
        .iter()
        .try_for_each(|kind| match condition_of(conditions, kind, generation) {
            Some(found) if found.status == "True" => Ok(()),
            found => Err(format!("{}: {kind}: {found:?}", object["metadata"]["name"])),
        })
}

fn run(kubectl: &Kubectl, block: &Block, place: &str) {
    let guideway = binary::guideway();
    let script = format!("guideway() {{ '{}' \"$@\"; }}\n{}", guideway.display(), block.text);
    kubectl
        .shell(&script, &[])
        .unwrap_or_else(|failure| panic!("{place}: {failure}"));
}

/// Pages use the same ports, so each starts with an empty configuration.
fn clean(kubectl: &Kubectl) {
    let kinds = "gateways,tcproutes,udproutes,tlsroutes,backends.guideway.dev,services,endpointslices,\
                 backendtrafficpolicies,clienttrafficpolicies,drains,bans,\
                 backendtlspolicies,resourcequotas,exposurepolicies,ipaddresspools";
    // First, since their generated Gateways and their parts cannot be deleted.
    kubectl.must(&["delete", "services,exposedservices", "--all"]);
    kubectl.must(&["delete", kinds, "--all"]);
}
