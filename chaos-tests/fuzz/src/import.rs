//! The configuration files that `guideway import` reads.

use std::collections::BTreeSet;
use std::io;

use guideway_import::{File, Format, Host, Options, import};

/// A host on which every file is the same list of CIDRs.
struct FixedHost;

impl Host for FixedHost {
    fn read(&self, _path: &str) -> io::Result<Vec<u8>> {
        Ok(b"# office\n10.0.0.0/8\n2001:db8::/32\n".to_vec())
    }

    fn list(&self, _path: &str) -> Option<Vec<String>> {
        None
    }

    fn variable(&self, _name: &str) -> Option<String> {
        None
    }
}

pub(crate) fn haproxy(bytes: &[u8]) {
    check(Format::Haproxy, bytes);
}

pub(crate) fn keepalived(bytes: &[u8]) {
    check(Format::Keepalived, bytes);
}

pub(crate) fn nginx(bytes: &[u8]) {
    check(Format::Nginx, bytes);
}

pub(crate) fn metallb(bytes: &[u8]) {
    check(Format::Metallb, bytes);
}

/// Diagnostics have valid line numbers, there are errors exactly if services are omitted, and object names are unique.
fn check(format: Format, bytes: &[u8]) {
    Format::detect(bytes);
    let Ok(import) = import(format, File { name: "input", bytes }, &Options::default(), &FixedHost) else {
        return;
    };
    let lines = bytes.split(|byte| matches!(byte, b'\n' | b'\r')).count();
    let mut own = import.diagnostics.iter().filter(|found| found.file == "input");
    assert!(own.all(|found| (1..=lines).contains(&found.line)));
    let has_error = import.diagnostics.iter().any(|found| found.is_error);
    assert_eq!(has_error, !import.left_out.is_empty());
    for objects in [&import.objects, &import.manifests] {
        let names = BTreeSet::from_iter(
            objects
                .iter()
                .map(|object| (object["kind"].as_str(), object["metadata"]["name"].as_str())),
        );
        assert_eq!(names.len(), objects.len());
    }
}
