//! Promise: scheduled backups, syslog and support bundles work without root, under the capabilities and the system call
//! filter of the systemd unit.
//!
//! Needs root, systemd and rsyslog, and the tools: ip, nft and ss.

use std::net::SocketAddr;

use guideway_chaos_tests::addresses::Addresses;
use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::rsyslog::{Input, Rsyslog};
use guideway_chaos_tests::{binary, bundle, program, unit, wait};

#[test]
fn backups_syslog_and_bundles_work_in_the_sandbox() {
    let (temporary, addresses) = (tempfile::tempdir().expect("a directory"), Addresses::claim());
    let (folder, host) = (temporary.path(), addresses.endpoint(0).into());
    let collector = SocketAddr::new(host, addresses.free_port());
    let rsyslog = Rsyslog::start(folder, collector, Input::Tcp);
    let (backups, archive) = (folder.join("backups"), folder.join("bundle.tar.gz"));
    let mut member = Member::prepare(folder, "box", addresses.base());
    member.set(&format!("backup = {{ interval = \"1h\", directory = {backups:?} }}"));
    member.set(&format!("audit.syslog = \"tcp://{collector}\""));
    member.set(&format!("access_log.to = {:?}", folder.join("access.log")));
    member.guideway(&["init"]).expect("a new cluster");
    // The build directory may be closed to other users.
    let copy = folder.join("guideway");
    std::fs::copy(binary::guideway(), &copy).expect("the binary can be copied");
    let sandbox = unit::sandbox(folder, &unit::setting("AmbientCapabilities").join(" "));
    program::must(program::command("chown").args(["-R", "nobody:"]).arg(folder));
    let guideway = format!("{sandbox} {}", copy.display());
    let node = Process::start_shell(&format!("{guideway} run --config {}", member.config().display()));

    let verify = format!("{guideway} backup verify {}", backups.display());
    wait::until("a backup that restores", || {
        let verified = program::run(program::command("sh").args(["-c", &verify]));
        verified.map_err(|failure| format!("{failure}\n{}", node.tail()))
    });
    wait::until("the API serves", || member.guideway(&["status"]));
    let taken = member.guideway(&["support-bundle", "--to", &archive.to_string_lossy()]);
    taken.expect("a bundle");
    let files = bundle::unpack(&archive);
    let summary = &files["summary.txt"];
    assert!(summary.contains("Missing or incomplete files: 0"), "{summary}");
    let checks = &files["nodes/box/check-host.txt"];
    assert!(checks.contains("ok      kernel forwarding"), "{checks}");
    wait::until_equal("the bundle in the audit log at rsyslog", &true, || {
        let messages = rsyslog.messages("audit");
        messages.iter().any(|message| message.line["event"] == "support-bundle")
    });
}
