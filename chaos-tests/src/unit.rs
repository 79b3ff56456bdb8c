//! The sandbox of the systemd unit in `deploy/`, rebuilt without systemd: its capabilities, address families and system-call filter.

use std::collections::BTreeSet;
use std::path::Path;

use crate::{program, repository};

/// The unit's path in the repository.
pub const UNIT: &str = "deploy/systemd/guideway.service";

/// The values of a setting, line by line.
pub fn setting(name: &str) -> Vec<String> {
    let text = repository::read(Path::new(UNIT));
    let values = text
        .lines()
        .filter_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    values.map(str::to_owned).collect()
}

/// The system calls of a systemd group and of the groups in it.
pub fn calls(group: &str) -> BTreeSet<String> {
    let mut command = program::command("systemd-analyze");
    let text = program::must(command.args(["syscall-filter", "--no-pager", group]));
    let names = text.lines().map(str::trim).skip(1);
    names
        .filter(|name| !name.is_empty() && !name.starts_with('#'))
        .flat_map(|name| match name.starts_with('@') {
            true => calls(name),
            false => BTreeSet::from([name.to_owned()]),
        })
        .collect()
}

/// The system calls that the unit's filter allows. A later line overrides an earlier one.
pub fn allowed_calls() -> BTreeSet<String> {
    let mut allowed = BTreeSet::new();
    for filter in setting("SystemCallFilter") {
        allowed = match filter.strip_prefix('~') {
            Some(group) => &allowed - &calls(group),
            None if filter.starts_with('@') => &allowed | &calls(&filter),
            None => &allowed | &filter.split(' ').map(str::to_owned).collect::<BTreeSet<_>>(),
        };
    }
    allowed
}

/// Builds the filter in `folder`, and returns the shell words that run a program as `nobody` under it with these capabilities.
pub fn sandbox(folder: &Path, capabilities: &str) -> String {
    let header: String = allowed_calls()
        .iter()
        .map(|call| format!("#ifdef __NR_{call}\nALLOW(__NR_{call}),\n#endif\n"))
        .collect();
    let families = setting("RestrictAddressFamilies").join(" ");
    let families: String = families
        .split(' ')
        .map(|family| format!("ALLOW({family}),\n"))
        .collect();
    for (name, text) in [
        ("calls.h", header.as_str()),
        ("families.h", &families),
        ("filter.c", include_str!("unit/filter.c")),
    ] {
        std::fs::write(folder.join(name), text).expect("the folder is writable");
    }
    program::must(program::command("cc").current_dir(folder).args([
        "-std=gnu23",
        "-Wall",
        "-Werror",
        "-o",
        "filter",
        "filter.c",
    ]));
    let names = capabilities
        .split_whitespace()
        .map(|name| format!(",+{}", name.trim_start_matches("CAP_").to_lowercase()));
    let set = format!("-all{}", names.collect::<String>());
    format!(
        "setpriv --reuid=nobody --regid=nogroup --clear-groups --no-new-privs --bounding-set={set} --inh-caps={set} \
         --ambient-caps={set} {}",
        folder.join("filter").display()
    )
}
