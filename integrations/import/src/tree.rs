//! Directives with nested blocks, as nginx and keepalived have them, and their includes.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use crate::report::{Problem, Report, Source, is_one_of};

/// Deeper blocks or includes are an error, which also ends an include cycle.
pub(crate) const MAX_DEPTH: usize = 32;
/// A block with more children is indexed, because every service looks into the block that holds them all.
const SMALL_BLOCK: usize = 64;
/// More included files are an error.
const MAX_FILES: usize = 4096;

/// The positions of a block's children by name, and by name and lower-case argument.
type Index = BTreeMap<(String, Option<String>), Vec<usize>>;

pub(crate) struct Node {
    pub(crate) line: usize,
    /// At least one.
    pub(crate) words: Vec<String>,
    /// They must not change after the first lookup in a large block.
    pub(crate) children: Vec<Node>,
    index: OnceCell<Index>,
}

impl Node {
    pub(crate) fn name(&self) -> &str {
        &self.words[0]
    }

    pub(crate) fn args(&self) -> Vec<&str> {
        self.words[1..].iter().map(String::as_str).collect()
    }

    /// The first argument; empty if there is none.
    pub(crate) fn value(&self) -> &str {
        self.words.get(1).map_or("", String::as_str)
    }

    /// The children with one of these space-separated names.
    pub(crate) fn all(&self, names: &str) -> Vec<&Node> {
        if self.children.len() <= SMALL_BLOCK {
            return self
                .children
                .iter()
                .filter(|child| is_one_of(child.name(), names))
                .collect();
        }
        let mut positions = Vec::from_iter(names.split(' ').flat_map(|name| self.positions(name, None)));
        positions.sort_unstable();
        positions
            .into_iter()
            .map(|position| &self.children[*position])
            .collect()
    }

    /// The children with this name that have this argument, in any case.
    pub(crate) fn named(&self, name: &str, argument: &str) -> impl DoubleEndedIterator<Item = &Node> {
        let positions = self.positions(name, Some(argument.to_ascii_lowercase()));
        positions.iter().map(|position| &self.children[*position])
    }

    fn positions(&self, name: &str, argument: Option<String>) -> &[usize] {
        let index = self.index.get_or_init(|| {
            let mut index = BTreeMap::<_, Vec<usize>>::new();
            for (position, child) in self.children.iter().enumerate() {
                let arguments = child.words[1..].iter().map(|word| Some(word.to_ascii_lowercase()));
                for argument in arguments.chain([None]) {
                    index
                        .entry((child.name().to_owned(), argument))
                        .or_default()
                        .push(position);
                }
            }
            index
        });
        index.get(&(name.to_owned(), argument)).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn last(&self, names: &str) -> Option<&Node> {
        self.all(names).pop()
    }

    /// Skips the children in `dropped`, and fails for those in neither list.
    pub(crate) fn check_children(&self, report: &Report<'_>, translated: &str, dropped: &str) -> Result<(), Problem> {
        let children = self.children.iter();
        report.first_of(children.filter_map(|child| child.check_name(report, translated, dropped).err()))
    }

    /// Skips it if its name is in `dropped`, and fails if it is in neither list.
    pub(crate) fn check_name(&self, report: &Report<'_>, translated: &str, dropped: &str) -> Result<(), Problem> {
        let name = self.name();
        if is_one_of(name, dropped) {
            report.skip(self.line, name);
        } else if !is_one_of(name, translated) {
            return Err(Problem::unknown(self.line, &format!("`{name}`")));
        }
        Ok(())
    }
}

/// Builds the tree of one file.
pub(crate) struct Builder {
    /// The open blocks, below a root.
    open: Vec<Node>,
}

impl Builder {
    pub(crate) fn new() -> Builder {
        Builder {
            open: vec![Node {
                line: 0,
                words: vec![String::new()],
                children: Vec::new(),
                index: OnceCell::new(),
            }],
        }
    }

    pub(crate) fn push(&mut self, line: usize, words: Vec<String>) {
        if let Some(block) = self.open.last_mut().filter(|_| !words.is_empty()) {
            block.children.push(Node {
                line,
                words,
                children: Vec::new(),
                index: OnceCell::new(),
            });
        }
    }

    /// Makes the last directive a block.
    pub(crate) fn open(&mut self, line: usize) -> Result<(), Problem> {
        let Some(head) = self.open.last_mut().and_then(|block| block.children.pop()) else {
            return Err(Problem::new(line, "a block needs a name before its `{`"));
        };
        if self.open.len() > MAX_DEPTH {
            return Err(Problem::new(
                line,
                format!("blocks are nested more than {MAX_DEPTH} deep"),
            ));
        }
        self.open.push(head);
        Ok(())
    }

    pub(crate) fn close(&mut self, line: usize) -> Result<(), Problem> {
        let (Some(block), Some(parent)) = (self.open.pop(), self.open.last_mut()) else {
            return Err(Problem::new(line, "this `}` closes no block"));
        };
        parent.children.push(block);
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<Node, Problem> {
        let last = self.open.remove(self.open.len() - 1);
        if self.open.is_empty() {
            return Ok(last);
        }
        Err(Problem::new(
            last.line,
            format!("the block `{}` is not closed", last.name()),
        ))
    }
}

pub(crate) type Parser = fn(&Source) -> Result<Node, Problem>;

/// Replaces each `include` by the directives of its files, except within the blocks named in `skipped`.
pub(crate) fn expand(
    report: &Report<'_>,
    block: &mut Node,
    parse: Parser,
    skipped: &str,
    depth: usize,
) -> Result<(), Problem> {
    for mut child in std::mem::take(&mut block.children) {
        if depth > MAX_DEPTH || report.file_count() > MAX_FILES {
            return Err(Problem::new(
                child.line,
                "too many nested blocks or included files; does a file include itself?",
            ));
        }
        if !is_one_of(child.name(), "include includer includem includew includeb includea") {
            if !is_one_of(child.name(), skipped) {
                expand(report, &mut child, parse, skipped, depth + 1)?;
            }
            block.children.push(child);
            continue;
        }
        for path in matching_files(report, &child)? {
            let bytes = report.host.read(&path);
            let bytes = bytes.map_err(|error| Problem::new(child.line, format!("cannot read {path}: {error}")))?;
            let mut included = parse(&report.open(&path, &bytes)?)?;
            expand(report, &mut included, parse, skipped, depth + 1)?;
            block.children.append(&mut included.children);
        }
    }
    Ok(())
}

fn matching_files(report: &Report<'_>, include: &Node) -> Result<Vec<String>, Problem> {
    let path = include.value();
    if !path.contains(['*', '?', '[']) {
        return Ok(vec![path.to_owned()]);
    }
    let (directory, pattern) = path.split_at(path.rfind('/').map_or(0, |slash| slash + 1));
    let regex = regex_lite::escape(pattern).replace("\\*", ".*").replace("\\?", ".");
    let regex = regex_lite::Regex::new(&format!("^{regex}$")).ok();
    let Some(regex) = regex.filter(|_| !directory.contains(['*', '?']) && !path.contains('[')) else {
        return Err(Problem::new(
            include.line,
            "only `*` and `?` in the file name are supported; list the files",
        ));
    };
    let Some(mut names) = report.host.list(if directory.is_empty() { "." } else { directory }) else {
        report.warn(
            include.line,
            format!("nothing is included, because {directory} is not a readable directory"),
        );
        return Ok(Vec::new());
    };
    names.retain(|name| !name.starts_with('.') && regex.is_match(name));
    names.sort();
    Ok(names.iter().map(|name| format!("{directory}{name}")).collect())
}
