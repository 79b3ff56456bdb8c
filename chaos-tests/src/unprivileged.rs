//! Servers that refuse to run as root run as `nobody` when the test is root.

use std::path::Path;
use std::process::Command;

use rustix::process::geteuid;

use crate::program;

/// Arguments of `setpriv` that make its program end with the test, and give up root if the test has it. The program runs in `folder`,
/// because `nobody` may have no access to the checkout.
pub fn arguments(folder: &Path) -> Vec<String> {
    let mut arguments: Vec<&str> = vec!["--pdeathsig", "INT"];
    if geteuid().is_root() {
        arguments.extend(["--reuid=nobody", "--regid=nogroup", "--clear-groups"]);
    }
    let chdir = format!("--chdir={}", folder.display());
    arguments.extend(["--", "env", &chdir]);
    arguments.into_iter().map(str::to_owned).collect()
}

/// Changes a directory tree's owner to the user of [`arguments`].
pub fn own(folder: &Path) {
    if geteuid().is_root() {
        program::must(Command::new("chown").args(["-R", "nobody:nogroup"]).arg(folder));
    }
}
