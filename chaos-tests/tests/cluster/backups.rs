//! Promise: nodes write backups on a schedule and keep the newest, their age is a metric, and `guideway backup verify`
//! passes exactly for a backup that restores.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use guideway_chaos_tests::addresses::Addresses;
use guideway_chaos_tests::in_place::Node;
use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::{Cluster, binary, manifest, program, samples, wait};
use serde_json::json;

const AGE: &str = "guideway_node_backup_age_seconds";
const BACKUPS: &str = "guideway_node_backups_total";

/// The names of a node's backups.
fn files(directory: &Path, node: &str) -> BTreeSet<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with(node)).collect()
}

/// Runs `guideway backup verify`, and checks that it leaves no temporary file.
fn verify(path: &Path, identity: Option<&Path>) -> Result<String, String> {
    let temporary = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(binary::guideway());
    command
        .args(["backup", "verify"])
        .arg(path)
        .env("TMPDIR", temporary.path());
    if let Some(identity) = identity {
        command.arg("--identity").arg(identity);
    }
    let result = program::run(&mut command);
    assert_eq!(files(temporary.path(), ""), BTreeSet::new(), "{result:?}");
    result
}

#[test]
fn nodes_rotate_their_own_backups_while_they_have_a_quorum() {
    let shared = tempfile::tempdir().expect("a directory");
    let directory = shared.path();
    std::fs::write(directory.join("manual.backup"), "").expect("written");
    let setting = format!("backup.directory={directory:?}");
    let mut cluster = Cluster::start_with(&["backup.interval=\"1s\"", "backup.kept_files=2", &setting]);
    for index in 0..3 {
        cluster.wait_sample(&[index], BACKUPS, &[("result", "written")], |written| written >= 4.0);
        wait::until_equal("kept files", &2, || files(directory, &cluster.node(index).name).len());
    }
    assert!(directory.join("manual.backup").exists());

    let leader = cluster.leader(&[0, 1, 2]);
    let (survivor, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let name = cluster.node(survivor).name.clone();
    let count = |cluster: &Cluster, result| cluster.sample(&[survivor], BACKUPS, &[("result", result)]);
    cluster.kill(leader);
    let written = count(&cluster, "written");
    cluster.wait_sample(&[survivor], BACKUPS, &[("result", "written")], |now| {
        now >= written + 2.0
    });

    cluster.kill(other);
    let failed = count(&cluster, "failed");
    cluster.wait_sample(&[survivor], BACKUPS, &[("result", "failed")], |now| now > failed);
    let age = cluster.sample(&[survivor], AGE, &[]);
    cluster.wait_sample(&[survivor], AGE, &[], |now| now > age + 1.5);
    let kept = files(directory, &name);
    assert_eq!(kept.len(), 2, "{kept:?}");
    for file in kept {
        let path = directory.join(file);
        assert_eq!(path.metadata().expect("a file").permissions().mode() & 0o777, 0o600);
        verify(&path, None).expect("it restores");
    }
}

#[test]
fn schedule_survives_an_upgrade_and_an_unwritable_directory() {
    let (folder, addresses) = (tempfile::tempdir().expect("a directory"), Addresses::claim());
    let directory = folder.path().join("backups");
    std::fs::write(&directory, "a file is in the way").expect("written");
    let setting = format!("backup = {{ interval = \"1h\", directory = {directory:?} }}");
    let mut node = Node::init(folder.path(), addresses.base(), &[&setting], &[]);
    let sample = |node: &Node, metric, labels: &[(&str, &str)]| samples::sum(&node.member.metrics(), metric, labels);
    wait::until_equal("the age", &f64::INFINITY, || sample(&node, AGE, &[]));
    wait::until_equal("a logged failure", &true, || node.log().contains("backup.directory"));
    assert!(sample(&node, BACKUPS, &[("result", "failed")]) > 0.0);

    std::fs::remove_file(&directory).expect("removed");
    for written in [1.0, 0.0] {
        node.upgrade();
        wait::until_equal("a finite age", &true, || {
            let age = sample(&node, AGE, &[]);
            age > 0.0 && age.is_finite()
        });
        wait::until_equal("backups of this process", &written, || {
            sample(&node, BACKUPS, &[("result", "written")])
        });
        assert_eq!(files(&directory, "first").len(), 1);
    }
    assert!(
        verify(&directory, None)
            .expect("the newest restores")
            .contains("first-")
    );
}

#[test]
fn verify_needs_an_intact_backup_and_its_keys() {
    let (folder, addresses) = (tempfile::tempdir().expect("a directory"), Addresses::claim());
    let mut node = Member::prepare(folder.path(), "own", addresses.base());
    let foreign = Member::prepare(folder.path(), "foreign", addresses.endpoint(0));
    for member in [&node, &foreign] {
        member.guideway(&["init"]).expect("a new cluster");
    }
    node.start();
    // It names a member, which a restore removes.
    let mut drain = manifest::node_drain("own");
    drain["spec"]["force"] = true.into();
    node.api().apply_all(&[
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "namespace": "default"},
            "stringData": {"password": "hunter2"},
        }),
        drain,
    ]);
    let file = folder.path().join("cluster.backup");
    let taken = node.guideway(&["backup", "--to", &file.to_string_lossy()]);
    taken.expect("the released syntax");

    let identity = node.data_dir().join("identity");
    let report = verify(&file, Some(&identity)).expect("it restores beside the running node");
    assert!(report.contains("decrypted 1 Secrets"), "{report}");
    let refused = |identity: Option<&Path>, expected: &str| {
        let refusal = verify(&file, identity).expect_err(expected);
        assert!(refusal.contains(expected), "{refusal}");
    };
    refused(None, "--identity");
    refused(Some(&foreign.data_dir().join("identity")), "belongs to another cluster");
    let bytes = std::fs::read(&file).expect("a backup");
    std::fs::write(&file, &bytes[..bytes.len() - 20]).expect("written");
    refused(Some(&identity), "is corrupt");

    for (arguments, expected) in [(&["backup"][..], "--to"), (&["backup", "verify", "file"], "--config")] {
        let refusal = node.guideway(arguments).expect_err(expected);
        assert!(
            refusal.contains("exit status: 2") && refusal.contains(expected),
            "{refusal}"
        );
    }
    node.set("backup.directory = \"/srv/backups\"");
    let refusal = node.guideway(&["check-config"]).expect_err("no interval");
    assert!(refusal.contains("backup.interval is \"off\""), "{refusal}");
}

#[test]
fn backup_from_standard_output_is_restored_without_a_configuration_file() {
    let (folder, addresses) = (tempfile::tempdir().expect("a directory"), Addresses::claim());
    let mut node = Member::prepare(folder.path(), "old", addresses.base());
    node.enrol(None);
    node.start();
    let taken = node
        .command(&["backup", "--to", "-"])
        .current_dir(folder.path())
        .output();
    let (file, config) = (folder.path().join("cluster.backup"), folder.path().join("new.toml"));
    std::fs::write(&file, taken.expect("a backup").stdout).expect("written");
    assert!(!folder.path().join("-").exists());

    let mut restore = Command::new(binary::guideway());
    restore.args([
        "restore",
        "--name",
        "new",
        "--address",
        &addresses.endpoint(0).to_string(),
    ]);
    restore.arg("--from").arg(&file).arg("--config").arg(&config);
    restore.arg("--data-dir").arg(folder.path().join("data"));
    program::run(&mut restore).expect("it is restored");
    let written = std::fs::read_to_string(&config).expect("a configuration file");
    assert!(written.contains("\"new\""), "{written}");
    guideway_chaos_tests::member::guideway(&config, &["check-config"]).expect("it is valid");
}

#[test]
fn backups_of_releases_verify() {
    for version in ["0.1.0", "0.2.0"] {
        let release = guideway_chaos_tests::repository::root()
            .join("chaos-tests/released")
            .join(version);
        let folder = tempfile::tempdir().expect("a directory");
        let mut tar = program::command("tar");
        program::must(
            tar.arg("-xzf")
                .arg(release.join("data.tar.gz"))
                .arg("-C")
                .arg(folder.path()),
        );
        let report = verify(&release.join("cluster.backup"), Some(&folder.path().join("identity")));
        report.unwrap_or_else(|failure| panic!("{version}: {failure}"));
    }
}
