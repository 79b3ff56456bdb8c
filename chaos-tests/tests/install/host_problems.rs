//! Promise: a node that cannot load the BPF program says so, with the verifier's verdict, even if no route is forwarded.
//!
//! Needs root, and systemd, and Chromium, and kubectl, and the tools: ip.

use std::path::Path;
use std::process::Command;

use guideway_chaos_tests::lab::OUTSIDE;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::Site;
use guideway_chaos_tests::{program, repository};
use rustix::process::Signal;

use crate::kernels::host_check;

const VERDICT: &str = "unknown#9999";

/// Makes the embedded program call a helper that no kernel has, as if the kernel lacked `bpf_redirect_neigh`.
fn break_program(binary: &Path) {
    let script = r"s/\x85\0\0\0\x98\0\0\0/\x85\0\0\0\x0f\x27\0\0/g for substr($_, index($_, qq(\x01\0\xf7\0\x01\0\0\0\0\0\0\0\0\0\0\0)), -s $ENV{OBJECT})";
    let object = repository::root().join("dataplane/forwarding/bpf/forward.o");
    program::must(
        program::command("perl")
            .env("OBJECT", object)
            .args(["-0777", "-pi", "-e", script])
            .arg(binary),
    );
}

pub(crate) fn refused_program_is_reported_everywhere(site: &mut Site) {
    let binary = site.lab.boxes().folder(OUTSIDE).join("guideway");
    break_program(&binary);
    site.lab.end(3, Signal::TERM);
    site.lab.run(3);
    let _route = Route::served(site, "TCP", Mode::Proxy);

    let report = site
        .lab
        .must(3, &format!("{} check-host --json || true", binary.display()));
    let [verdict, found] = host_check(&report, "kernel forwarding");
    assert!(verdict == "change" && found.contains(VERDICT), "{found}");
    let status = site.wait_for_status("node box-3: ProgramNotLoaded", true);
    assert!(status.contains(VERDICT), "{status}");
    let gauge = |node| {
        site.sample(
            &[node],
            "guideway_forwarding_host_problem",
            &[("reason", "ProgramNotLoaded")],
        )
    };
    assert_eq!([1, 2, 3].map(gauge), [0.0, 0.0, 1.0]);

    let token = site.lab.must(
        1,
        "guideway token create viewer --role view --kubeconfig /var/lib/guideway/admin.kubeconfig",
    );
    let token = token.split_whitespace().find(|word| word.starts_with("gwt_"));
    program::must(
        Command::new(repository::root().join("scripts/ui.sh"))
            .args(["--e2e", "host-problems"])
            .env("no_proxy", "*")
            .env("GUIDEWAY_DASHBOARD", site.lab.api(1).url("/ui/"))
            .env("GUIDEWAY_TOKEN", token.expect("a token")),
    );
}
