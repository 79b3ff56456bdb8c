//! The HAProxy importer with the interface of Guideway 0.2.0. New programs use `guideway-import`.
#![forbid(unsafe_code)]

pub use guideway_import::Host;
use guideway_import::{File, Format, Options};
use serde_json::Value;

/// The result of a translation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Import {
    /// The manifests, without namespaces.
    pub objects: Vec<Value>,
    /// Untranslated and approximated directives, in file order.
    pub diagnostics: Vec<Diagnostic>,
    /// The TCP-mode services that have no manifests, such as `listen db`.
    pub left_out: Vec<String>,
}

/// A message about one line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    /// The line, from 1.
    pub line: usize,
    /// Whether a service is left out because of it.
    pub is_error: bool,
    /// The directive and the consequence.
    pub message: String,
}

/// The file cannot be split into sections and directives.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct SyntaxError {
    /// The line, from 1.
    pub line: usize,
    /// The error and its remedy.
    pub message: String,
}

/// Translates a configuration file.
///
/// # Errors
/// The file has a syntax error, an unset variable or a conditional block.
pub fn import(file: &[u8], host: &dyn Host) -> Result<Import, SyntaxError> {
    let file = File { name: "", bytes: file };
    let import =
        guideway_import::import(Format::Haproxy, file, &Options::default(), host).map_err(|error| SyntaxError {
            line: error.line,
            message: error.message,
        })?;
    let diagnostics = import.diagnostics.into_iter().map(|found| Diagnostic {
        line: found.line,
        is_error: found.is_error,
        message: found.message,
    });
    Ok(Import {
        objects: import.objects,
        diagnostics: diagnostics.collect(),
        left_out: import.left_out,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NoFiles;

    impl Host for NoFiles {
        fn read(&self, _path: &str) -> std::io::Result<Vec<u8>> {
            Err(std::io::ErrorKind::NotFound.into())
        }

        fn list(&self, _path: &str) -> Option<Vec<String>> {
            None
        }

        fn variable(&self, _name: &str) -> Option<String> {
            None
        }
    }

    #[test]
    fn results_and_errors_are_converted() {
        let found = import(
            b"listen a\nbind :1\nretries 0\nserver a 10.0.0.1:1\nlisten b\nbind :x",
            &NoFiles,
        )
        .expect("no syntax error");
        assert_eq!((found.objects.len(), found.diagnostics[0].line), (4, 6));
        assert_eq!(found.left_out, ["listen b"]);
        assert_eq!(import(b"\nbind :1", &NoFiles).expect_err("no section").line, 2);
    }
}
