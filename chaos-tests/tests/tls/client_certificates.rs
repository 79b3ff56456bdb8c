//! Promise: a listener that requires client certificates accepts valid ones, and rejects untrusted, revoked and missing
//! ones with a close reason. A session shows its client's identity.
//!
//! Needs tools: openssl.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::{Cluster, Endpoint, manifest, namespace, program, wait};
use serde_json::{Value, json};

const LABEL: &str = "behind-the-door";
const NAME: &str = "door.example.test";

/// A test CA, as files in one directory.
struct Authority {
    folder: PathBuf,
    name: &'static str,
}

impl Authority {
    fn make(folder: &Path, name: &'static str) -> Authority {
        let authority = Authority {
            folder: folder.to_owned(),
            name,
        };
        let mut openssl = program::command("openssl");
        openssl.args(["req", "-x509", "-nodes", "-days", "2", "-newkey", "ec"]);
        openssl.args(["-pkeyopt", "ec_paramgen_curve:prime256v1", "-subj"]);
        openssl.arg(format!("/CN={name}"));
        openssl.args(["-addext", "keyUsage=critical,keyCertSign,cRLSign", "-keyout"]);
        openssl
            .arg(authority.file("key"))
            .arg("-out")
            .arg(authority.file("crt"));
        program::must(&mut openssl);
        let text = format!(
            "[ca]\ndefault_ca = own\n[own]\ndatabase = {}\ncrlnumber = {}\ndefault_md = sha256\ndefault_crl_days = 2\n\
             crl_extensions = lists\n[lists]\nauthorityKeyIdentifier = keyid:always\n",
            authority.file("index").display(),
            authority.file("number").display()
        );
        std::fs::write(authority.file("cnf"), text).expect("the file can be written");
        std::fs::write(authority.file("index"), "").expect("the file can be written");
        std::fs::write(authority.file("number"), "01\n").expect("the file can be written");
        authority
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.folder.join(format!("{}.{extension}", self.name))
    }

    fn text(&self, extension: &str) -> String {
        std::fs::read_to_string(self.file(extension)).expect("the file exists")
    }

    /// Issues a client certificate with a SPIFFE ID.
    fn sign(&self, person: &str) -> Certificate {
        let path = |extension: &str| self.folder.join(format!("{}-{person}.{extension}", self.name));
        let made = Certificate {
            certificate: path("crt"),
            key: path("key"),
        };
        std::fs::write(
            path("ext"),
            format!("subjectAltName = URI:spiffe://example.test/{person}\n"),
        )
        .expect("the file can be written");
        let mut request = program::command("openssl");
        request.args([
            "req",
            "-new",
            "-nodes",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
        ]);
        request.args(["-subj", &format!("/O=Example/CN={person}"), "-keyout"]);
        program::must(request.arg(&made.key).arg("-out").arg(path("csr")));
        let mut sign = program::command("openssl");
        sign.args(["x509", "-req", "-days", "2", "-in"]).arg(path("csr"));
        sign.arg("-CA")
            .arg(self.file("crt"))
            .arg("-CAkey")
            .arg(self.file("key"));
        sign.arg("-CAcreateserial").arg("-extfile").arg(path("ext"));
        program::must(sign.arg("-out").arg(&made.certificate));
        made
    }

    /// Revokes a certificate and writes the CRL.
    fn revoke(&self, certificate: &Certificate) {
        let openssl = |arguments: &[&std::ffi::OsStr]| {
            let mut openssl = program::command("openssl");
            openssl.arg("ca").arg("-config").arg(self.file("cnf"));
            openssl
                .arg("-cert")
                .arg(self.file("crt"))
                .arg("-keyfile")
                .arg(self.file("key"));
            program::must(openssl.args(arguments));
        };
        openssl(&["-revoke".as_ref(), certificate.certificate.as_os_str()]);
        openssl(&["-gencrl".as_ref(), "-out".as_ref(), self.file("crl").as_os_str()]);
    }
}

pub(crate) fn only_valid_client_certificates_are_accepted(cluster: &Cluster) {
    let folder = cluster.directory();
    let (members, other_ca) = (Authority::make(folder, "members"), Authority::make(folder, "other"));
    let (alice, mallory, eve) = (members.sign("alice"), members.sign("mallory"), other_ca.sign("eve"));
    members.revoke(&mallory);
    let endpoint = Endpoint::start(LABEL, cluster.addresses().endpoint(0));
    let ports = [cluster.free_port(), cluster.free_port()];
    configure(cluster, &members, endpoint.address(), ports);

    let [required, optional] = ports;
    for index in 0..cluster.size() {
        for version in ["-tls1_2", "-tls1_3"] {
            let is_accepted = |port, shown: Option<&Certificate>| {
                let mut client = dial(cluster.listener(index, port), version, shown);
                outcome(&mut client)
            };
            wait::until("a good certificate", || match is_accepted(required, Some(&alice)) {
                true => Ok(()),
                false => Err("it is refused".to_owned()),
            });
            for port in ports {
                assert!(is_accepted(port, Some(&alice)), "{version}");
                assert!(!is_accepted(port, Some(&mallory)), "revoked, {version}");
                assert!(!is_accepted(port, Some(&eve)), "of another authority, {version}");
            }
            assert!(!is_accepted(required, None), "none, {version}");
            assert!(is_accepted(optional, None), "none where it is optional, {version}");
        }
    }
    for (reason, least) in [("no_client_certificate", 6.0), ("bad_client_certificate", 24.0)] {
        let metric = "guideway_dataplane_sessions_closed_total";
        cluster.wait_sample(&[0, 1, 2], metric, &[("reason", reason)], |count| count >= least);
    }
    let mut client = dial(cluster.listener(0, required), "-tls1_3", Some(&alice));
    assert!(outcome(&mut client));
    let session = session_of(cluster);
    let shown = &session["status"]["clientCertificate"];
    assert_eq!(shown["subject"], "CN=alice,O=Example", "{session}");
    assert_eq!(shown["alternativeNames"], json!(["URI:spiffe://example.test/alice"]));
    damaged_crl_is_ignored(cluster, &members, &other_ca, [&eve, &mallory], required);
    missing_crl_fails_closed(cluster, &alice, required);
}

/// The last good CRL stays in force, and does not hold back a change of the CA bundle.
fn damaged_crl_is_ignored(
    cluster: &Cluster,
    members: &Authority,
    other_ca: &Authority,
    [other_client, revoked]: [&Certificate; 2],
    required: u16,
) {
    let api = cluster.api(0);
    other_ca.revoke(&other_ca.sign("trudy"));
    let both = |extension| [members, other_ca].map(|authority| authority.text(extension)).concat();
    api.apply(&config_map("revoked", &json!({"ca.crl": both("crl")})));
    api.apply(&config_map("revoked", &json!({"ca.crl": "404 Not Found"})));
    api.apply(&config_map("members", &json!({"ca.crt": both("crt")})));
    let is_accepted = |shown| outcome(&mut dial(cluster.listener(0, required), "-tls1_3", Some(shown)));
    wait::until("a client of the added CA", || {
        is_accepted(other_client)
            .then_some(())
            .ok_or_else(|| "it is refused".to_owned())
    });
    assert!(!is_accepted(revoked));
    let status = api.read(&policy("required", &[], false))["status"].to_string();
    assert!(
        status.contains("guideway.dev/UpToDate") && status.contains("the new CRL is unusable"),
        "{status}"
    );
}

/// Without its CRL the listener fails closed, and the policy says why.
fn missing_crl_fails_closed(cluster: &Cluster, alice: &Certificate, required: u16) {
    let api = cluster.api(0);
    api.delete(&config_map("revoked", &json!({})));
    let policy = policy("required", &[], false);
    wait::until("the policy to say what is missing", || {
        let found = api.read(&policy);
        let conditions = found["status"]["ancestors"][0]["conditions"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let resolved = conditions.iter().find(|condition| condition["type"] == "ResolvedRefs");
        match resolved {
            Some(condition) if condition["status"] == "False" => {
                let message = condition["message"].as_str().unwrap_or_default();
                assert!(
                    message.contains("ConfigMap") && message.contains("revoked"),
                    "{message}"
                );
                Ok(())
            }
            _ => Err(found.to_string()),
        }
    });
    wait::until("every client is rejected", || {
        let mut client = dial(cluster.listener(0, required), "-tls1_3", Some(alice));
        if outcome(&mut client) {
            Err("alice is accepted".to_owned())
        } else {
            Ok(())
        }
    });
}

fn config_map(name: &str, data: &Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": namespace::current()}, "data": data,
    })
}

fn policy(listener: &str, crls: &[&str], optional: bool) -> Value {
    let reference = |name: &str| json!({"group": "", "kind": "ConfigMap", "name": name});
    let crls: Vec<Value> = crls.iter().map(|name| reference(name)).collect();
    json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ClientTrafficPolicy",
        "metadata": {"name": listener, "namespace": namespace::current()},
        "spec": {
            "targetRefs": [{
                "group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "door", "sectionName": listener,
            }],
            "clientCertificate": {"optional": optional, "caCertificateRefs": [reference("members")], "crlRefs": crls},
        },
    })
}

fn configure(cluster: &Cluster, members: &Authority, endpoint: SocketAddr, ports: [u16; 2]) {
    let api = cluster.api(0);
    let server = Certificate::make(cluster.directory(), NAME);
    let read = |path: &Path| std::fs::read_to_string(path).expect("the file exists");
    api.apply(&json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": {"name": "door", "namespace": namespace::current()},
        "stringData": {"tls.crt": read(&server.certificate), "tls.key": read(&server.key)},
    }));
    api.apply(&config_map("members", &json!({"ca.crt": members.text("crt")})));
    api.apply(&config_map("revoked", &json!({"ca.crl": members.text("crl")})));
    api.apply(&manifest::backend("behind", &[endpoint]));
    let names = ["required", "optional"];
    let listeners: Vec<Value> = names
        .iter()
        .zip(ports)
        .map(|(name, port)| {
            json!({
                "name": name, "protocol": "TLS", "port": port, "hostname": NAME,
                "tls": {"mode": "Terminate", "certificateRefs": [{"name": "door"}]},
            })
        })
        .collect();
    let gateway = manifest::gateway_with("door", listeners.into());
    api.apply(&gateway);
    for (name, optional) in names.into_iter().zip([false, true]) {
        let mut route = manifest::route_to_backend("TLSRoute", name, "door", name, "behind");
        route["spec"]["hostnames"] = json!([NAME]);
        api.apply(&route);
        api.apply(&policy(name, &["revoked"], optional));
        api.wait_parent_condition(&route, "Accepted", "True", "Accepted");
    }
    api.wait_condition(&gateway, "Programmed", "True");
}

/// A client that stays until the server closes.
fn dial(listener: SocketAddr, version: &str, shown: Option<&Certificate>) -> Process {
    let mut arguments = ["s_client", "-quiet", version, "-servername", NAME, "-connect"]
        .map(str::to_owned)
        .to_vec();
    arguments.push(listener.to_string());
    if let Some(shown) = shown {
        let paths = [("-cert", &shown.certificate), ("-key", &shown.key)];
        for (option, path) in paths {
            arguments.extend([option.to_owned(), path.display().to_string()]);
        }
    }
    Process::start(program::find("openssl"), arguments)
}

/// Whether the endpoint's label arrives. In TLS 1.3 a client finishes the handshake before its certificate is verified.
fn outcome(client: &mut Process) -> bool {
    wait::until("the label or a close", || {
        let over = client.exited().is_some();
        let said = client.output();
        let greeted = said.iter().any(|line| line == LABEL);
        if greeted || over {
            Ok(greeted)
        } else {
            Err(said.join("\n"))
        }
    })
}

/// Gets a session of the listener that requires a certificate; lists omit the certificate.
fn session_of(cluster: &Cluster) -> Value {
    wait::until("the session of alice", || {
        let path = "/apis/guideway.dev/v1alpha1";
        let listed = cluster.api(0).list(&format!("{path}/sessions"), 500)?;
        let wanted = |session: &&Value| session["spec"]["listener"]["name"] == "required";
        let found = listed
            .iter()
            .filter(wanted)
            .filter_map(|session| session["metadata"]["name"].as_str());
        for name in found {
            let one = format!("{path}/namespaces/{}/sessions/{name}", namespace::current());
            let session = cluster.api(0).get(&one).map_err(|error| error.to_string())?.json();
            if session["status"]["clientCertificate"].is_object() {
                return Ok(session);
            }
        }
        Err(format!("{listed:?}"))
    })
}
