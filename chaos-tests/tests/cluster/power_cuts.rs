//! Promise: acknowledged writes survive a simultaneous power cut of all nodes. Disks that only pretend to sync are the
//! negative control.
//!
//! Needs root, which makes network namespaces, a C compiler, and the tools: ip.

use std::process::Command;

use guideway_chaos_tests::chaos::{self, Writes};
use guideway_chaos_tests::hardware::{Hardware, Kept};

#[test]
fn acknowledged_writes_survive_a_power_cut_of_all() {
    let cuts = [Kept::Nothing, Kept::Some(1), Kept::Some(2)];
    let (writes, journal) = run(&cuts, true);
    assert_eq!((writes.lost, writes.faults.len()), (0, 0), "{writes:?}\n{journal}");
}

#[test]
fn fake_syncs_are_caught() {
    let (writes, journal) = run(&[Kept::Nothing], false);
    assert!(writes.lost > 0, "{writes:?}\n{journal}");
}

#[test]
fn torn_record_is_not_a_missed_call() {
    let folder = tempfile::tempdir().expect("a directory");
    let data = folder.path().join("data");
    let mut hardware = Hardware::make(&folder.path().join("hardware"), &data);
    let file = data.join("file");
    let create = |hardware: &mut Hardware, blocks: u32| {
        let line = format!("ulimit -c 0; ulimit -f {blocks}; : >\"$0\"");
        let mut shell = Command::new("sh");
        shell.args(["-c", &line]).arg(&file).envs(hardware.begin());
        shell.output().expect("a shell").status.success()
    };

    // With a file size limit of 0, writing the journal record kills the shell.
    assert!(!create(&mut hardware, 0) && file.exists());
    assert!(hardware.unseen().is_empty());
    hardware.cut_power(Kept::Everything);
    assert!(!file.exists());

    assert!(create(&mut hardware, 100));
    assert!(hardware.unseen().is_empty());
    std::fs::write(&file, "past the library").expect("a file can be written");
    assert_eq!(hardware.unseen(), [file.to_string_lossy()]);
}

fn run(cuts: &[Kept], syncs: bool) -> (Writes, String) {
    let mut journal = Vec::new();
    let writes = chaos::blackouts(cuts, syncs, &mut journal);
    (writes, String::from_utf8_lossy(&journal).into_owned())
}
