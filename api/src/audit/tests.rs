//! Tests of audit log rotation, backpressure, rate limiting and reading.

use std::path::Path;

use guideway_resources::meta::Timestamp;

use super::*;
use crate::ports::AuditTest;
use crate::request::caller::Caller;

fn config(path: &Path) -> AuditConfig {
    AuditConfig {
        path: path.to_owned(),
        max_bytes: 600,
        kept_files: 2,
        queue: 4,
        timeout: Duration::from_millis(10),
        node: "one".to_owned(),
    }
}

fn record(name: &str) -> Record {
    Record::of(Event::Write, &Caller::anonymous(None)).named(name)
}

#[tokio::test]
async fn lines_stay_ordered_across_rotation() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let mut config = config(&path);
    config.timeout = Duration::from_secs(60);
    for number in 0..40 {
        // Reopen the log, as after a restart.
        let log = AuditLog::open(config.clone()).expect("opened");
        log.admit()
            .await
            .expect("a queue slot")
            .write(record(&format!("{number}")));
    }
    let mut names: Vec<String> = std::fs::read_dir(directory.path())
        .expect("read")
        .map(|entry| entry.expect("entry").file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    assert_eq!(names, ["audit.log", "audit.log.1", "audit.log.2"]);
    let mut numbers = Vec::new();
    for name in ["audit.log.2", "audit.log.1", "audit.log"] {
        let text = std::fs::read_to_string(directory.path().join(name)).expect("read");
        assert!(text.len() <= 600, "{name}");
        for line in text.lines() {
            let line: serde_json::Value = serde_json::from_str(line).expect("JSON");
            assert_eq!(line["node"], "one");
            numbers.push(line["name"].as_str().expect("a name").parse::<u32>().expect("a number"));
        }
    }
    let last: Vec<u32> = (40 - u32::try_from(numbers.len()).expect("fits in u32")..40).collect();
    assert_eq!(numbers, last, "the newest lines, in order");
}

#[tokio::test]
async fn full_queue_rejects_request() {
    let directory = tempfile::tempdir().expect("a directory");
    let log = AuditLog::open(config(&directory.path().join("audit.log"))).expect("opened");
    let mut slots = Vec::new();
    for _ in 0..4 {
        slots.push(log.admit().await.expect("a queue slot"));
    }
    let refused = log.admit().await.err().expect("the queue is full");
    assert_eq!(refused.code(), 503);
    slots.pop();
    assert!(log.admit().await.is_ok(), "dropping a slot frees it");
}

#[tokio::test]
async fn failed_change_set_lines_are_rate_limited() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let mut config = config(&path);
    config.max_bytes = 1 << 20;
    let log = AuditLog::open(config).expect("opened");
    let failed = Status::bad_request("no");
    let set = (0..200).map(|number| record(&format!("{number}")).with_error(&failed));
    log.admit().await.expect("a queue slot").write_all(set);
    // Unknown outcomes are exempt from the limit.
    let unknown = record("last").with_error(&Status::timeout("late"));
    log.admit().await.expect("a queue slot").write(unknown);
    drop(log);
    let text = std::fs::read_to_string(&path).expect("read");
    let lines: Vec<serde_json::Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    let written = rate_limit::MAX_LINES_PER_CALLER as usize;
    assert_eq!(lines.len(), written + 2);
    assert_eq!(lines[written]["name"], "last");
    assert_eq!(lines[written + 1]["leftOut"], 200 - written);
}

#[test]
fn scan_limit_returns_cursor() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let limits = Limits {
        max_bytes: 5 << 20,
        kept_files: 3,
        reserved_bytes: 0,
    };
    let mut file = LogFile::open(&path, limits, Readers::Owner).expect("opened");
    let mut append = |line: &str| file.append(format!("{line}\n").as_bytes());
    let line = |name: &str| record(name).line("one");
    append(&line("wanted")).expect("written");
    // Lines that are not JSON are skipped, even oversized ones.
    append(&"x".repeat(2 << 20)).expect("written");
    let others = (9 << 20) / line("other").len();
    for _ in 0..others {
        append(&line("other")).expect("written");
    }
    let mut query = AuditQuery {
        tests: vec![AuditTest {
            field: "name".to_owned(),
            value: "wanted".to_owned(),
            equal: true,
        }],
        since: Timestamp::default(),
        limit: 10,
        before: None,
    };
    let mut pages = Vec::new();
    loop {
        let page = reader::newest(&path, 3, &query).expect("read");
        pages.push(page.lines.len());
        query.before = page.next;
        if page.next.is_none() {
            break;
        }
    }
    assert_eq!(pages, [0, 0, 1], "11 MiB in pages of at most 4 MiB plus a block");
}

#[tokio::test]
async fn a_tenant_that_fills_its_share_delays_only_its_own_writes() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let config = AuditConfig {
        max_bytes: 4 << 20,
        timeout: Duration::from_secs(60),
        ..config(&path)
    };
    let log = AuditLog::open(config).expect("opened");
    log.admit().await.expect("a queue slot").write(record("earlier"));
    let mut refusal = None;
    for _ in 0..1000 {
        match log.admit_write(Some("tenant:busy")).await {
            Ok(slot) => slot.write_all((0..100).map(|_| record(&"x".repeat(200)))),
            Err(status) => refusal = Some(status.code().as_u16()),
        }
    }
    assert_eq!(refusal, Some(429));
    assert!(log.admit_write(Some("tenant:calm")).await.is_ok() && log.admit_write(None).await.is_ok());
    drop(log);
    assert!(std::fs::read_to_string(&path).expect("read").contains("earlier"));
}
