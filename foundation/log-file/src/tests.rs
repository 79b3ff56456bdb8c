use super::*;

fn open(path: &Path, max_bytes: u64, kept_files: u32, reserved_bytes: u64) -> LogFile {
    let limits = Limits {
        max_bytes,
        kept_files,
        reserved_bytes,
    };
    LogFile::open(path, limits, Readers::Umask).expect("opened")
}

fn contents(path: &Path) -> Vec<String> {
    (0..)
        .map_while(|number| std::fs::read_to_string(numbered(path, number)).ok())
        .collect()
}

#[test]
fn two_writers_keep_the_newest_lines_within_the_limits() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("log");
    let mut writers = [open(&path, 4, 2, 0), open(&path, 4, 2, 0)];
    for number in 0..9 {
        let line = format!("{number}\n");
        writers[number % 2].append(line.as_bytes()).expect("written");
    }
    assert_eq!(contents(&path), ["8\n", "6\n7\n", "4\n5\n"]);
}

#[test]
fn deleted_file_is_created_again() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("log");
    let mut log = open(&path, 10, 0, 0);
    log.append(b"more than ten bytes\n").expect("written");
    std::fs::remove_file(&path).expect("the file exists");
    log.append(b"a\n").expect("written");
    assert_eq!(contents(&path), ["a\n"]);
    log.append(b"fills the file\n").expect("written");
    assert_eq!(contents(&path), ["fills the file\n"]);
}

#[test]
fn reserved_space_stays_free() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("log");
    let refusal = open(&path, 10, 0, u64::MAX)
        .append(b"a\n")
        .expect_err("no disk is that large");
    assert_eq!(refusal.kind(), ErrorKind::StorageFull);
    assert_eq!(contents(&path), [""]);
}

#[test]
fn link_is_not_renamed() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("log");
    std::os::unix::fs::symlink(directory.path().join("target"), &path).expect("a link");
    let mut log = open(&path, 1, 1, 0);
    (0..2).for_each(|_| log.append(b"a\n").expect("written"));
    assert_eq!(contents(&path), ["a\na\n"]);
}
