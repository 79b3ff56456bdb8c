//! Translations of whole files. `chaos-tests/tests/import/haproxy.rs` compares them with the real HAProxy.

mod haproxy;
mod messages;
mod others;
mod services;
mod strictness;

use std::io;

use guideway_import::{File, Format, Host, Import, Options, SyntaxError};
use guideway_resources::object::FieldValidation;
use guideway_resources::{Kind, Object};
use serde_json::Value;

const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
const KEY: &str = "-----BEGIN EC PRIVATE KEY-----\nBBBB\n-----END EC PRIVATE KEY-----\n";

struct Files;

impl Host for Files {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let text = match path {
            "office.lst" => "# office\r\n10.0.0.0/8\r\n\r\n".to_owned(),
            "sni.map" => "a.example one\nb.example missing\n".to_owned(),
            "/certs/both.pem" => format!("{KEY}{CERTIFICATE}"),
            "/certs/split.crt" => CERTIFICATE.to_owned(),
            "/certs/split.crt.key" => KEY.to_owned(),
            _ => return Err(io::ErrorKind::NotFound.into()),
        };
        Ok(text.into_bytes())
    }

    fn list(&self, path: &str) -> Option<Vec<String>> {
        (path == "/certs").then(|| ["split.crt.key", "split.crt", "both.pem"].map(str::to_owned).to_vec())
    }

    fn variable(&self, _name: &str) -> Option<String> {
        None
    }

    fn cpus(&self) -> Option<u32> {
        Some(8)
    }
}

fn import(bytes: &[u8], host: &dyn Host) -> Result<Import, SyntaxError> {
    guideway_import::import(
        Format::Haproxy,
        File {
            name: "haproxy.cfg",
            bytes,
        },
        &Options::default(),
        host,
    )
}

/// Translates a file, and checks that the model takes every object without a warning.
fn translate(text: &str) -> Import {
    let import = import(text.as_bytes(), &Files).expect(text);
    for object in import.objects.iter().chain(&import.manifests) {
        let kind = Kind::all()
            .find(|kind| object["kind"] == kind.info().name)
            .expect("a kind");
        let decoded = Object::decode(kind, object.clone(), FieldValidation::Strict).expect("a valid object");
        assert!(decoded.warnings.is_empty(), "{object}: {:?}", decoded.warnings);
    }
    import
}

/// [`translate`] for a file of which no service is left out.
fn complete(text: &str) -> Import {
    let import = translate(text);
    assert!(import.left_out.is_empty(), "{text}\n{:#?}", import.diagnostics);
    import
}

/// A `listen` section named db, with these directives from line 3 on.
fn listen(directives: &str) -> String {
    format!("listen db\nbind :5432\n{directives}\n")
}

fn find(import: &Import, kind: &str, name: &str) -> Value {
    let mut objects = import.objects.iter();
    let found = objects.find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
    found
        .unwrap_or_else(|| panic!("no {kind} {name} in {import:#?}"))
        .clone()
}

fn spec(import: &Import, kind: &str, name: &str) -> Value {
    find(import, kind, name)["spec"].clone()
}

/// The lines that have diagnostics.
fn lines(import: &Import) -> Vec<usize> {
    import.diagnostics.iter().map(|diagnostic| diagnostic.line).collect()
}
