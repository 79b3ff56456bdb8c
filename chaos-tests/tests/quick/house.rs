//! Checks the repository's conventions.

use std::path::Path;

use guideway_chaos_tests::repository::{self, Graph};

const MOST_LINES: usize = 600;

/// The end-to-end tests of `make test-lab`, beside those of the BPF program.
const GATE_TESTS: usize = 13;

/// A file over the limit says why in a line that contains this.
const REASON: &str = "Longer than 600 lines because";

#[test]
fn long_files_state_a_reason() {
    for path in repository::files().iter().filter(|path| is_code(path)) {
        let text = repository::read(path);
        let lines = text.lines().count();
        assert!(
            lines <= MOST_LINES || text.contains(REASON),
            "{} has {lines} lines; split it by noun, or write `{REASON} ...` in it",
            path.display()
        );
    }
}

#[test]
fn no_test_is_ignored_and_no_test_sleeps() {
    // Spelt in two parts, so that this file does not find itself.
    let words = [
        (concat!("#[", "ignore"), "a test that does not run proves nothing"),
        (concat!("thread::", "sleep"), "wait for a state with a deadline"),
        (concat!("time::", "sleep"), "wait for a state with a deadline"),
        (concat!("#[", "allow("), "use #[expect(lint, reason = \"...\")]"),
    ];
    for path in repository::files_with_extension("rs") {
        let text = repository::read(&path);
        let is_test = path.iter().any(|part| part == "tests") || path.starts_with("chaos-tests");
        for (number, line) in text.lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            let has_reason =
                || (text.lines().take(number).skip(number.saturating_sub(3))).any(|line| line.contains("reason = "));
            assert!(
                !code.contains(concat!("park_", "timeout")) || has_reason(),
                "{}:{}: wait for a state with a deadline, or give the reason for a pause in #[expect]",
                path.display(),
                number + 1
            );
            for (word, rule) in words {
                let sleeping = word.ends_with("sleep");
                if code.contains(word) && (is_test || !sleeping) {
                    panic!("{}:{}: {word}: {rule}", path.display(), number + 1);
                }
            }
        }
    }
}

/// A crate with `tests/main.rs` has no test autodiscovery, so an undeclared file would never run.
#[test]
fn every_test_file_is_a_module_or_a_target() {
    let files = repository::files_with_extension("rs");
    for main in files.iter().filter(|path| path.ends_with("tests/main.rs")) {
        let directory = main.parent().expect("a directory");
        let manifest = repository::read(&directory.with_file_name("Cargo.toml"));
        let is_target = |name: &str| name == "main" || manifest.contains(&format!("[[test]]\nname = \"{name}\""));
        let name_of = |file: &Path| file.file_stem().expect("a name").to_string_lossy().into_owned();
        let siblings = files.iter().filter(|file| file.parent() == Some(directory));
        let (targets, modules): (Vec<_>, Vec<_>) = siblings.partition(|file| is_target(&name_of(file)));
        let declarations: String = targets.iter().map(|target| repository::read(target)).collect();
        for file in modules {
            let declaration = format!("mod {};", name_of(file));
            assert!(
                declarations.contains(&declaration),
                "{} never runs: add `{declaration}` to {}",
                file.display(),
                main.display()
            );
        }
    }
}

/// The same holds for the folders of a subject.
#[test]
fn every_end_to_end_test_file_is_a_module_of_its_folder() {
    let root = Path::new("chaos-tests/tests");
    for file in repository::files_with_extension("rs") {
        let folder = file.parent().expect("a directory");
        if !folder.starts_with(root) || folder == root || file.ends_with("main.rs") {
            continue;
        }
        let parent = match folder.ends_with("quick") {
            true => folder.join("main.rs"),
            false => folder.with_extension("rs"),
        };
        let declaration = format!("mod {};", file.file_stem().expect("a name").display());
        assert!(
            repository::read(&parent).contains(&declaration),
            "{} never runs: add `{declaration}` to {}",
            file.display(),
            parent.display()
        );
    }
}

/// nextest ignores a name that matches no test, so renaming a test would take it out of the gate.
#[test]
fn the_gate_is_short_and_its_tests_exist() {
    let config = repository::read(Path::new(".config/nextest.toml"));
    let (_, gate) = config.split_once("[profile.gate]").expect("the gate's profile");
    let filter = gate.split("'''").nth(1).expect("a filter");
    let names = Vec::from_iter(filter.split("test(=").skip(1).filter_map(|rest| rest.split(')').next()));
    assert!(
        (1..=GATE_TESTS).contains(&names.len()),
        "the gate has {} tests; a new one replaces an old one",
        names.len()
    );
    for name in names {
        let (module, function) = name.rsplit_once("::").expect("a module and a function");
        let file = format!("chaos-tests/tests/{}.rs", module.replace("::", "/"));
        let source = repository::read(Path::new(&file));
        assert!(
            source.contains(&format!("#[test]\nfn {function}()")),
            "{file} has no test {function}"
        );
    }
}

#[test]
fn modules_have_no_generic_names() {
    for path in repository::files_with_extension("rs") {
        let name = path
            .file_name()
            .map(|name| name.to_string_lossy().into_owned())
            .unwrap_or_default();
        for refused in ["mod.rs", "utils.rs", "util.rs", "common.rs", "helpers.rs", "misc.rs"] {
            assert_ne!(name, refused, "{}: name it by its noun", path.display());
        }
    }
}

#[test]
fn every_dependency_is_documented() {
    let page = Path::new("docs/dependencies.md");
    let text = repository::read(page);
    for member in Graph::load().members() {
        for dependency in member.manifest.iter().filter(|name| !name.starts_with("guideway-")) {
            assert!(
                text.contains(&format!("| `{dependency}` |")),
                "{} depends on {dependency}, which has no line in {}",
                member.name,
                page.display()
            );
        }
    }
}

#[test]
fn standard_documents_exist() {
    for path in [
        "README.md",
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "CHANGELOG.md",
        "LICENSE",
        "Makefile",
        ".ci/run",
        "deny.toml",
        "docs/README.md",
        "docs/concepts/lexicon.md",
        "docs/dependencies.md",
        "docs/reference/benchmarks.md",
        "docs/development/adr/README.md",
        "web-ui/README.md",
        "deploy/README.md",
    ] {
        assert!(!repository::read(Path::new(path)).trim().is_empty(), "{path} is empty");
    }
}

#[test]
fn relative_links_resolve() {
    for path in repository::files_with_extension("md") {
        let text = repository::read(&path);
        let folder = path.parent().map(Path::to_owned).unwrap_or_default();
        for target in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let target = target.split('#').next().unwrap_or_default();
            if target.is_empty() || target.contains("://") || target.contains(' ') {
                continue;
            }
            assert!(
                repository::root().join(&folder).join(target).exists(),
                "{}: {target} is not there",
                path.display()
            );
        }
    }
}

fn is_code(path: &Path) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str());
    matches!(extension, Some("rs" | "py" | "sh" | "ts" | "c" | "h" | "go"))
}
