//! Files with secrets.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Atomically replaces a file with one that only its owner may read. Never follows a symlink, which anyone with write
/// access to the directory could have planted.
pub fn write_private_bytes(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".unfinished");
    let unfinished = Path::new(&unfinished);
    match fs::remove_file(unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(0o600).open(unfinished)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    let replaced = written.and_then(|()| fs::rename(unfinished, path));
    if replaced.is_err() {
        // Free the space, because the disk may be full.
        fs::remove_file(unfinished).ok();
    }
    replaced
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn private_file_replaces_symlink_without_following() {
        let directory = tempfile::tempdir().expect("a directory");
        let [path, elsewhere] = ["admin.kubeconfig", "elsewhere"].map(|name| directory.path().join(name));
        fs::write(&elsewhere, "theirs").expect("a file");
        symlink(&elsewhere, &path).expect("a link");
        for text in ["first", "second"] {
            write_private_bytes(&path, text.as_bytes()).expect("written");
            assert_eq!(fs::read_to_string(&path).expect("a file"), text);
        }
        assert_eq!(fs::read_to_string(&elsewhere).expect("a file"), "theirs");
        let mode = fs::symlink_metadata(&path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o7777, 0o600);
    }
}
