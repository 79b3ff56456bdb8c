//! nginx's tokens, times and addresses.

use crate::report::{Problem, Source};
use crate::tree::{Builder, Node};
use crate::units::HOUR_MS;

pub(super) fn parse(source: &Source) -> Result<Node, Problem> {
    let mut tree = Builder::new();
    let (mut line, mut first_line) = (source.first_line, source.first_line);
    let mut words: Vec<String> = Vec::new();
    let mut rest = source.text.as_str();
    while let Some(character) = rest.chars().next() {
        let mut length = character.len_utf8();
        match character {
            '#' => length = rest.find('\n').unwrap_or(rest.len()),
            ';' => tree.push(first_line, std::mem::take(&mut words)),
            '{' if words.is_empty() => return Err(Problem::new(line, "a block needs a name before its `{`")),
            '{' => {
                let is_lua = words[0].ends_with("_by_lua_block");
                tree.push(first_line, std::mem::take(&mut words));
                if is_lua {
                    length = lua_block(rest).ok_or_else(|| Problem::new(line, "the Lua block is not closed"))?;
                } else {
                    tree.open(line)?;
                }
            }
            '}' if words.is_empty() => tree.close(line)?,
            '}' => break,
            _ if character.is_whitespace() => {}
            _ => {
                if words.is_empty() {
                    first_line = line;
                }
                let (text, used) =
                    word(rest).ok_or_else(|| Problem::new(line, format!("the quote {character} is not closed")))?;
                words.push(text);
                length = used;
            }
        }
        line += rest[..length].matches('\n').count();
        rest = &rest[length..];
    }
    match words.first() {
        Some(name) => Err(Problem::new(first_line, format!("`{name}` does not end with `;`"))),
        None => tree.finish(),
    }
}

/// The first word, and its length in the input. `None` if its quote is not closed.
fn word(text: &str) -> Option<(String, usize)> {
    let quote = text.chars().next().filter(|first| matches!(first, '"' | '\''));
    let mut word = String::new();
    let mut characters = text.char_indices().skip(usize::from(quote.is_some()));
    while let Some((index, character)) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some((_, escaped @ ('"' | '\'' | '\\'))) => word.push(escaped),
                other => word.extend(std::iter::once('\\').chain(other.map(|(_, next)| next))),
            },
            _ if Some(character) == quote => return Some((word, index + 1)),
            _ if quote.is_some() => word.push(character),
            '{' if word.ends_with('$') => word.push(character),
            _ if character.is_whitespace() || matches!(character, ';' | '{') => return Some((word, index)),
            _ => word.push(character),
        }
    }
    quote.is_none().then_some((word, text.len()))
}

/// The length of the block that `text` starts with.
fn lua_block(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    let last = text.bytes().position(|byte| {
        depth = depth + usize::from(byte == b'{') - usize::from(byte == b'}');
        depth == 0
    });
    last.map(|index| index + 1)
}

/// A time such as `90`, `500ms` or `1h30m`. The default unit is seconds.
pub(super) fn time_ms(line: usize, text: &str) -> Result<u64, Problem> {
    let problem = || Problem::new(line, format!("{text:?} is not a time such as 90, 500ms or 1h30m"));
    let (mut total, mut rest) = (0_u64, text.trim());
    loop {
        let (digits, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
        let (unit, after) = after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
        let unit_ms = match unit.trim() {
            "ms" => 1,
            "" | "s" => 1000,
            "m" => 60_000,
            "h" => HOUR_MS,
            "d" => 24 * HOUR_MS,
            "w" => 7 * 24 * HOUR_MS,
            "M" => 30 * 24 * HOUR_MS,
            "y" => 365 * 24 * HOUR_MS,
            _ => return Err(problem()),
        };
        total = total.saturating_add(digits.parse::<u64>().map_err(|_| problem())?.saturating_mul(unit_ms));
        rest = after;
        if rest.is_empty() {
            return Ok(total);
        }
    }
}

/// The host, which may be empty, and the port of `HOST:PORT`, `[IPV6]:PORT` or `PORT`.
pub(super) fn host_and_port(line: usize, text: &str) -> Result<(&str, &str), Problem> {
    if text.starts_with("unix:") {
        return Err(Problem::new(
            line,
            format!("{text} is a Unix socket; use an IP address"),
        ));
    }
    let (host, port) = text.rsplit_once(':').unwrap_or(("", text));
    Ok((host.trim_start_matches('[').trim_end_matches(']'), port))
}
