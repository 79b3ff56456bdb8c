//! The output consists of ExposedServices.

use guideway_import::Import;
use serde_json::{Value, json};

use crate::{complete, listen};

const WEB_EDGE: &str = "\
frontend plain
  mode http
  bind :80
  acl is_store hdr(host) -i store.test store.test:80
  http-request redirect scheme https code 301 unless is_store
  use_backend store_plain if is_store
frontend secure
  bind :443
  tcp-request inspect-delay 3s
  tcp-request content accept if { req.ssl_hello_type 1 }
  use_backend store if { req.ssl_sni -i store.test }
  use_backend wiki if { req.ssl_sni -m reg -i ^(.*\\.)?wiki\\.test$ }
backend store_plain
  mode http
  server web-1 192.0.2.11:80 check
backend store
  server web-1 192.0.2.11:443 check
backend wiki
  server web-2 192.0.2.12:443 check
";

fn services(import: &Import) -> Vec<(&str, &Value)> {
    let kinds = Vec::from_iter(import.manifests.iter().map(|object| &object["kind"]));
    assert!(kinds.iter().all(|kind| *kind == "ExposedService"), "{kinds:?}");
    let named = import
        .manifests
        .iter()
        .map(|object| (object["metadata"]["name"].as_str().expect("a name"), &object["spec"]));
    named.collect()
}

#[test]
fn a_section_is_one_service_without_the_defaults() {
    let directives = "timeout connect 5s\ntimeout client 1h\nbalance random\nserver a 10.0.0.1:5432 check\nserver b 10.0.0.2:5432 check backup";
    let import = complete(&listen(directives));
    let [("db", spec)] = services(&import)[..] else {
        panic!("{import:#?}");
    };
    assert_eq!(
        [&spec["ports"], &spec["endpoints"], &spec["standby"]],
        [&json!([5432]), &json!(["a=10.0.0.1:5432"]), &json!(["b=10.0.0.2:5432"])]
    );
    let text = spec.to_string();
    assert!(!text.contains("Timeout") && !text.contains("loadBalancer"), "{text}");
}

#[test]
fn a_web_edge_is_its_sites_and_a_redirect() {
    let import = complete(WEB_EDGE);
    let [("plain", redirect), ("store", store), ("wiki", wiki)] = services(&import)[..] else {
        panic!("{:#?}", import.manifests);
    };
    assert_eq!(
        [&redirect["ports"], &redirect["redirectToHTTPS"]],
        [&json!([80]), &json!(true)]
    );
    assert_eq!(
        [&store["ports"], &store["hostnames"], &store["endpoints"]],
        [&json!([80, 443]), &json!(["store.test"]), &json!(["web-1=192.0.2.11"])]
    );
    assert_eq!(
        [&wiki["ports"], &wiki["hostnames"]],
        [&json!([443]), &json!(["*.wiki.test", "wiki.test"])]
    );
    for (line, text) in [(3, "first request decides"), (5, "308 in place of 301")] {
        let mut warnings = import.diagnostics.iter();
        assert!(
            warnings.any(|found| found.line == line && found.message.contains(text)),
            "{:#?}",
            import.diagnostics
        );
    }
}

#[test]
fn only_a_section_that_no_service_can_say_keeps_the_long_form() {
    let long = "listen both\nbind :443 ssl crt /certs\nserver a 10.0.0.1:1\n";
    let import = complete(&format!("{}{long}", listen("server a 10.0.0.1:1")));
    let kinds_of = |name: &str| {
        let objects = import
            .manifests
            .iter()
            .filter(|object| object["metadata"]["name"] == name);
        Vec::from_iter(objects.map(|object| object["kind"].as_str().expect("a kind")))
    };
    assert_eq!(kinds_of("db"), ["ExposedService"]);
    assert!(kinds_of("both").contains(&"Gateway"), "{:#?}", import.manifests);
}

#[test]
fn a_port_may_have_more_hosts_than_a_gateway_has_listeners() {
    let rules = String::from_iter((0..70).map(|number| format!("use_backend web if {{ hdr(host) {number}.test }}\n")));
    let import = complete(&format!(
        "defaults\nmode http\nfrontend plain\nbind :80\n{rules}backend web\nserver a 10.0.0.1:80\n"
    ));
    let hostnames = services(&import)
        .into_iter()
        .map(|(_, spec)| spec["hostnames"].as_array().map_or(0, Vec::len));
    assert_eq!(hostnames.sum::<usize>(), 70);
}
