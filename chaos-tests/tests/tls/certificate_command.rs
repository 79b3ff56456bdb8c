//! Promise: `guideway certificate set` creates and renews a certificate from the files that people have, without kubectl.
//!
//! Needs the tools: openssl.

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::{Cluster, Endpoint, tls_server, wait};

#[test]
fn a_certificate_is_set_and_renewed_from_separate_or_combined_files() {
    let cluster = Cluster::start_single();
    let (cli, port) = (CommandLine::new(cluster.kubeconfig()), cluster.free_port());
    let endpoint = Endpoint::start("red", cluster.addresses().endpoint(0));
    let [first, second, third] =
        ["first.test", "second.test", "third.test"].map(|name| {
 let make = "openssl req -x509 -nodes -newkey rsa:2048 -subj /CN=$N -addext subjectAltName=DNS:shop.test -keyout $N.key -out $N.crt";
 Certificate::by_commands(cluster.directory(), name, make)
});
    let assert_serves = |name: &str| {
        wait::until(&format!("the listener has the certificate of {name}"), || {
            let subject = tls_server::subject(cluster.listener(0, port), &["-servername", "shop.test"])?;
            if subject.contains(name) { Ok(()) } else { Err(subject) }
        });
    };
    let set = |certificate: &Certificate, key: &Certificate| {
        format!(
            "certificate set shop --cert {} --key {}",
            certificate.certificate.display(),
            key.key.display()
        )
    };

    cli.fails(1, &set(&first, &second), "is not that of the first certificate");
    cli.fails(
        1,
        &format!("certificate set shop --cert {}", first.certificate.display()),
        "name that with --key",
    );
    assert_eq!(cli.must(&set(&first, &first)).out, "secret/shop created\n");
    cli.must(&format!(
        "expose shop --port {port} --sni shop.test --certificate shop --to {}",
        endpoint.address()
    ));
    assert_serves("first.test");

    let mut secret = second.secret("shop");
    secret["metadata"]["labels"] = serde_json::json!({"team": "shop"});
    let path = "/api/v1/namespaces/default/secrets/shop?fieldManager=kubectl";
    assert!(
        cluster
            .api(0)
            .send("PUT", path, &secret)
            .expect("a response")
            .is_success()
    );
    assert_serves("second.test");

    // As Notepad saves it, from files without a last line break.
    let parts =
        [&third.certificate, &first.certificate, &third.key].map(|file| std::fs::read_to_string(file).expect("a file"));
    let combined = cluster.directory().join("combined.pem");
    let text = String::from_iter(parts.iter().map(|part| part.trim_end().replace('\n', "\r\n")));
    std::fs::write(&combined, format!("\u{feff}{text}")).expect("a file");
    let renewed = cli.must(&format!("certificate set shop --cert {}", combined.display()));
    assert_eq!(renewed.out, "secret/shop configured\n");
    assert_serves("third.test");
    let stored = cli.json("secret shop");
    assert_eq!(stored["metadata"]["labels"]["team"], "shop");
    let chain = stored["data"]["tls.crt"].as_str().expect("a chain");
    let chain = base64::Engine::decode(&base64::prelude::BASE64_STANDARD, chain).expect("base64");
    assert_eq!(String::from_utf8_lossy(&chain), [&*parts[0], &*parts[1]].concat());
}
