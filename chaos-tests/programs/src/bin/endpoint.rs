//! An echo server for thousands of connections, which sends LABEL first.
//!
//! Usage: `endpoint LABEL ADDRESS:PORT`

#![forbid(unsafe_code)]

use std::io::Write;
use std::process::ExitCode;

use guideway_chaos_tests::workload::endpoint;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let problem = match arguments.as_slice() {
        [label, address] => match address.parse() {
            Ok(address) => match endpoint::serve_all(label, address) {
                Ok(never) => match never {},
                Err(error) => format!("{address}: {error}"),
            },
            Err(error) => format!("{address}: {error}"),
        },
        _ => "usage: endpoint LABEL ADDRESS:PORT".to_owned(),
    };
    writeln!(std::io::stderr(), "{problem}").ok();
    ExitCode::FAILURE
}
