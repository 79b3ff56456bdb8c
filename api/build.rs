//! Embeds the dashboard: writes a table of the files that `make ui` has left in `web-ui/dist`.
//!
//! Without those files, a release build or `cargo install --git` builds the dashboard with npm, and fails if it cannot.
//! Any other build warns and embeds a page that says how to get it. `web-ui/dist` always exists (`.gitkeep`), so that
//! Cargo sees it change.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, io};

/// Extension of precompressed files.
const COMPRESSED: &str = "gz";

/// Set to 1 to allow a binary without the dashboard.
const OPT_OUT: &str = "GUIDEWAY_NO_DASHBOARD";

/// Entries of `web-ui` that are not sources.
const OUTPUTS: [&str; 3] = ["dist", "node_modules", "test-results"];

fn main() -> ExitCode {
    match embed() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            for line in error.to_string().lines() {
                println!("cargo::error={line}");
            }
            ExitCode::FAILURE
        }
    }
}

/// Returns the directory with the dashboard's files, building them if required. It is empty if this build omits the
/// dashboard.
fn dashboard(out: &Path) -> io::Result<PathBuf> {
    let repository = PathBuf::from(variable("CARGO_MANIFEST_DIR")?).join("..");
    let dist = repository.join("web-ui/dist");
    println!("cargo:rerun-if-changed={}", dist.display());
    println!("cargo:rerun-if-env-changed={OPT_OUT}");
    // `scripts/ui.sh --beside` holds this lock while it builds.
    if let Ok(lock) = fs::File::open(repository.join("web-ui/package.json")) {
        let _is_unsupported = lock.lock_shared().is_err();
    }
    if dist.join("index.html").is_file() || env::var(OPT_OUT).is_ok_and(|value| value == "1") {
        return Ok(dist);
    }
    // Cargo marks its own git checkouts with this file.
    if variable("PROFILE")? != "release" && !repository.join(".cargo-ok").exists() {
        println!("cargo:warning=this build has no dashboard; run `make ui` to include it");
        return Ok(dist);
    }
    build_dashboard(&repository.join("web-ui"), &out.join("web-ui")).map_err(|error| {
        io::Error::other(format!(
            "failed to build the dashboard: {error}\n\
             It needs Node 26 or newer and npm. Set {OPT_OUT}=1 to build Guideway without it."
        ))
    })
}

/// Builds in a copy of the sources, because a build script may write only to `OUT_DIR`.
fn build_dashboard(sources: &Path, work: &Path) -> io::Result<PathBuf> {
    if work.exists() {
        fs::remove_dir_all(work)?;
    }
    fs::create_dir_all(work.join("dist"))?;
    for entry in fs::read_dir(sources)? {
        let entry = entry?;
        if !OUTPUTS.iter().any(|name| entry.file_name() == *name) {
            println!("cargo:rerun-if-changed={}", entry.path().display());
            copy_tree(&entry.path(), &work.join(entry.file_name()))?;
        }
    }
    npm(work, &["ci", "--include=dev", "--no-audit", "--no-fund"])?;
    npm(work, &["run", "build"])?;
    fs::remove_dir_all(work.join("node_modules"))?;
    if !work.join("dist/index.html").is_file() {
        return Err(io::Error::other("`npm run build` wrote no index.html"));
    }
    Ok(work.join("dist"))
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return fs::copy(from, to).map(drop);
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy_tree(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

fn npm(directory: &Path, arguments: &[&str]) -> io::Result<()> {
    let output = Command::new("npm").args(arguments).current_dir(directory).output();
    let output = output.map_err(|error| io::Error::other(format!("cannot run npm: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "`npm {}` failed ({}):\n{}",
        arguments.join(" "),
        output.status,
        String::from_utf8_lossy(&output.stderr).trim_end()
    )))
}

fn embed() -> io::Result<()> {
    let out = PathBuf::from(variable("OUT_DIR")?);
    let root = dashboard(&out)?;
    let copies = out.join("dashboard");
    if copies.exists() {
        fs::remove_dir_all(&copies)?;
    }
    fs::create_dir(&copies)?;
    let mut files = Vec::new();
    if root.is_dir() {
        collect(&root, &mut files)?;
    }
    files.sort();
    let mut table = String::from("&[\n");
    for file in files.iter().filter(|file| is_served(file)) {
        entry(&root, file, &copies, &mut table)?;
    }
    table.push_str("]\n");
    fs::write(out.join("dashboard.rs"), table)
}

fn variable(name: &str) -> io::Result<String> {
    env::var(name).map_err(|error| io::Error::other(format!("{name}: {error}; Cargo sets it")))
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else {
            files.push(path);
        }
    }
    Ok(())
}

/// Excludes dotfiles, and precompressed files, which are embedded with their originals.
fn is_served(file: &Path) -> bool {
    let hidden = file
        .file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with('.'));
    !hidden && file.extension().is_none_or(|extension| extension != COMPRESSED)
}

/// Appends one table entry. It embeds a copy, because the dashboard may be rebuilt while this crate compiles.
fn entry(root: &Path, file: &Path, copies: &Path, table: &mut String) -> io::Result<()> {
    let name = file.strip_prefix(root).map_err(io::Error::other)?.display().to_string();
    let copy = |suffix: &str| -> io::Result<String> {
        let from = PathBuf::from(format!("{}{suffix}", file.display()));
        let to = copies.join(format!("{}{suffix}", name.replace(['/', '\\'], "+")));
        fs::copy(from, &to)?;
        Ok(format!("include_bytes!({:?})", to.display().to_string()))
    };
    let compressed = format!(".{COMPRESSED}");
    let gzip = match Path::new(&format!("{}{compressed}", file.display())).is_file() {
        true => format!("Some({})", copy(&compressed)?),
        false => "None".to_owned(),
    };
    writeln!(
        table,
        "    File {{ name: {name:?}, content_type: {:?}, bytes: {}, gzip: {gzip} }},",
        content_type(file)?,
        copy("")?,
    )
    .map_err(io::Error::other)
}

fn content_type(file: &Path) -> io::Result<&'static str> {
    let extension = file.extension().unwrap_or_default().to_string_lossy();
    Ok(match extension.as_ref() {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        other => {
            let known = "html, js, css and svg are";
            let text = format!("{}: no content type is known for {other:?}; {known}", file.display());
            return Err(io::Error::other(text));
        }
    })
}
