//! The help texts: commands grouped by task, and the examples of `help/examples.txt`.

use clap::{Command, CommandFactory};

use super::CommandLine;
use super::exit::{self, Failure};

/// A comment and a command line for each example.
const EXAMPLES: &str = include_str!("help/examples.txt");

/// The visible commands, everyday ones first.
const GROUPS: [(&str, &str); 8] = [
    (
        "Run services",
        "expose certificate drain undrain switchover rebalance ban unban",
    ),
    ("See what happens", "status stats sessions get describe trace"),
    (
        "Change the configuration",
        "apply export diff edit delete history rollback confirm import",
    ),
    (
        "Addresses and networks",
        "pool address bgp-config endpoint-config egress-policy kubernetes",
    ),
    ("Users and access", "login logout token tenant kubeconfig"),
    (
        "Set up a cluster",
        "demo check-host check-config init invite join run remove",
    ),
    (
        "Maintain a cluster",
        "upgrade cluster backup restore recover certs support-bundle",
    ),
    ("Help", "help version completions"),
];

/// The command line with its help texts.
pub(super) fn command() -> Command {
    let root = CommandLine::command();
    let mut list = String::new();
    for (title, names) in GROUPS {
        list += &format!("{title}:\n");
        for command in names.split(' ').filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            list += &format!("  {:<16} {about}\n", command.get_name());
        }
        list.push('\n');
    }
    let mut end = "Getting started:\n  guideway demo         Run a three-node demo cluster on this host\n  \
                   guideway help expose  Show a command's flags and examples\n\nExit codes:\n  0  success"
        .to_owned();
    for (code, meaning) in exit::CODES {
        end += &format!("\n  {code}  {meaning}");
    }
    let template = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}Options:\n{{options}}{{after-help}}");
    (root.mut_subcommands(|command| with_examples(command, "guideway")))
        .help_template(template)
        .after_help(end)
}

fn with_examples(command: Command, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let text = examples(&path).replace('\n', "\n  ");
    let command = command.mut_subcommands(|command| with_examples(command, &path));
    if text.is_empty() {
        command
    } else {
        command.after_help(format!("Examples:\n  {text}"))
    }
}

/// The examples that begin with this command, such as `guideway pool`.
pub(super) fn examples(path: &str) -> String {
    let is_own = |example: &&str| {
        let rest = example.lines().last().and_then(|line| line.strip_prefix(path));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    Vec::from_iter(EXAMPLES.trim_end().split("\n\n").filter(is_own)).join("\n")
}

/// `guideway help`. Exits as `--help` does, or as an unknown command does.
pub(super) fn show(words: Vec<String>) -> Result<(), Failure> {
    command().get_matches_from([vec!["guideway".to_owned()], words, vec!["--help".to_owned()]].concat());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visible(command: &Command) -> impl Iterator<Item = &Command> {
        command.get_subcommands().filter(|command| !command.is_hide_set())
    }

    #[test]
    fn every_command_has_one_group_and_examples() {
        let root = command();
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.split(' ')));
        let mut names = Vec::from_iter(visible(&root).map(Command::get_name));
        grouped.sort_unstable();
        names.sort_unstable();
        assert_eq!(grouped, names);
        for command in visible(&root).flat_map(|command| visible(command).chain([command])) {
            assert!(
                command.get_after_help().is_some(),
                "{} has no example",
                command.get_name()
            );
        }
    }

    #[test]
    fn examples_are_valid_command_lines() {
        for line in EXAMPLES
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            let words = line.split(' ').take_while(|word| ![">", "|"].contains(word));
            if let Err(error) = command().try_get_matches_from(words) {
                panic!("{line}: {error}");
            }
        }
    }
}
