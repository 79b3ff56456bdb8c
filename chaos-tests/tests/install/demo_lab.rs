//! Promise: `make demo-lab` shows a checksummed download, which survives the power cut that its printed command causes.
//!
//! Needs root, which makes network namespaces, and Python, and the tools: ip.

use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::{binary, program, repository, wait};
use rustix::process::Signal;

#[test]
fn download_survives_the_power_cut() {
    let (guideway, script) = (binary::guideway(), repository::root().join("scripts/demo-lab.sh"));
    let mut lab = Process::start(
        "env",
        [format!("GUIDEWAY={}", guideway.display()), script.display().to_string()],
    );
    let line = |text: &str| {
        wait::until(text, || {
            let output = lab.output();
            assert!(
                !output.iter().any(|line| line.contains("the download failed")),
                "{}",
                lab.tail()
            );
            output
                .into_iter()
                .find(|line| line.contains(text))
                .ok_or_else(|| lab.tail())
        })
    };
    let first = line("traffic flows through");
    line("the download is running");
    program::must(program::command("sh").args(["-c", &line("kill -9")]));
    assert!(!line("after the last answer").starts_with(&first), "{}", lab.tail());
    line("the download continues on the same connection");

    let hint = line("kill -9");
    let switch = hint.split_whitespace().nth(2).expect("the switch's namespace");
    let prefix = switch.trim_end_matches(|letter: char| letter.is_ascii_digit());
    assert!(program::must(program::command("ip").arg("netns")).contains(prefix));
    lab.end(Signal::TERM);
    assert!(!program::must(program::command("ip").arg("netns")).contains(prefix));
}
