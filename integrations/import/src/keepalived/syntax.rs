//! keepalived's lines, blocks, parameters and times.

use std::collections::BTreeMap;

use crate::report::{Problem, Report, Source};
use crate::tree::{Builder, Node};

/// A longer word is an error. Parameters that are defined by other parameters could otherwise grow without bound.
const MAX_WORD_BYTES: usize = 4096;

pub(super) fn parse(source: &Source) -> Result<Node, Problem> {
    let mut tree = Builder::new();
    for (line, text) in source.lines() {
        let mut rest = text.trim_start();
        if rest.starts_with(['@', '~']) {
            return Err(Problem::new(
                line,
                "conditional lines and ~SEQ are not supported; keep only the lines that apply",
            ));
        }
        let mut words = Vec::new();
        while let Some(character) = rest.chars().next() {
            let mut length = character.len_utf8();
            match character {
                '#' | '!' => break,
                '{' => {
                    tree.push(line, std::mem::take(&mut words));
                    tree.open(line)?;
                }
                '}' => {
                    tree.push(line, std::mem::take(&mut words));
                    tree.close(line)?;
                }
                '"' => {
                    let (word, _) = rest[1..]
                        .split_once('"')
                        .ok_or_else(|| Problem::new(line, "the quote \" is not closed"))?;
                    words.push(word.to_owned());
                    length = word.len() + 2;
                }
                _ => {
                    length = rest
                        .find(|c: char| c.is_whitespace() || "#!\"".contains(c))
                        .unwrap_or(rest.len());
                    if !rest[..length].contains("${") {
                        length = rest[..length].find(['{', '}']).unwrap_or(length);
                    }
                    words.push(rest[..length].to_owned());
                }
            }
            rest = rest[length..].trim_start();
        }
        tree.push(line, words);
    }
    tree.finish()
}

/// Removes the definitions `$NAME=VALUE`, and replaces `$NAME` and `${NAME}`.
pub(super) fn substitute(root: &mut Node) -> Result<(), Problem> {
    substitute_in(root, &mut BTreeMap::new())
}

fn substitute_in(block: &mut Node, parameters: &mut BTreeMap<String, String>) -> Result<(), Problem> {
    for mut child in std::mem::take(&mut block.children) {
        for word in child.words.iter_mut().filter(|word| word.contains('$')) {
            for (name, value) in &*parameters {
                *word = if word.strip_prefix('$') == Some(name.as_str()) {
                    value.clone()
                } else {
                    word.replace(&format!("${{{name}}}"), value)
                };
                if word.len() > MAX_WORD_BYTES {
                    return Err(Problem::new(
                        child.line,
                        format!("a word is longer than {MAX_WORD_BYTES} bytes"),
                    ));
                }
            }
        }
        let text = child.words.join(" ");
        if let Some((name, value)) = text.strip_prefix('$').and_then(|text| text.split_once('=')) {
            parameters.insert(name.trim().to_owned(), value.trim().to_owned());
        } else {
            substitute_in(&mut child, parameters)?;
            block.children.push(child);
        }
    }
    Ok(())
}

/// Seconds, which may have a fraction.
pub(super) fn time_ms(directive: &Node) -> Result<u64, Problem> {
    let text = directive.value();
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let ms = format!("{whole}{fraction:0<3.3}")
        .parse()
        .ok()
        .filter(|_| !text.is_empty());
    ms.ok_or_else(|| {
        Problem::new(
            directive.line,
            format!("`{}` needs a number of seconds, not {text:?}", directive.name()),
        )
    })
}

/// Whether a flag is present, and not followed by `off`.
pub(super) fn is_on(flag: Option<&Node>) -> bool {
    flag.is_some_and(|flag| !matches!(flag.value(), "off" | "false" | "no"))
}

/// Like [`Node::check_children`], but only warns about a misspelt keyword, which keepalived logs and ignores.
pub(super) fn check_keywords(
    report: &Report<'_>,
    block: &Node,
    translated: &str,
    dropped: &str,
) -> Result<(), Problem> {
    let mut problems = Vec::new();
    for child in &block.children {
        let name = child.name();
        let mut known = translated.split(' ').chain(dropped.split(' '));
        let is_unknown = child.children.is_empty() && !known.clone().any(|keyword| keyword == name);
        match known.find(|keyword| is_unknown && is_typo_of(name, keyword)) {
            Some(meant) => report.warn(
                child.line,
                format!("keepalived ignores the unknown `{name}`, and so does the import; is `{meant}` meant?"),
            ),
            None => problems.extend(child.check_name(report, translated, dropped).err()),
        }
    }
    report.first_of(problems)
}

/// Whether one character is missing, added or replaced, or two neighbours are swapped.
fn is_typo_of(word: &str, keyword: &str) -> bool {
    let same = word.bytes().zip(keyword.bytes()).take_while(|(a, b)| a == b).count();
    match (&word.as_bytes()[same..], &keyword.as_bytes()[same..]) {
        ([a, b, rest @ ..], [c, d, other @ ..]) if (a, b) == (d, c) && rest == other => true,
        (rest, other) => {
            rest.get(1..) == other.get(1..) || rest.get(1..) == Some(other) || other.get(1..) == Some(rest)
        }
    }
}
