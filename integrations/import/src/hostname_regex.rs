//! Regular expressions that match only what hostnames and wildcards can say.

/// The ways to write "any labels or none" before a domain, with the start of the name.
const ANY_LABELS: [&str; 12] = [
    r"^(.*\.)?",
    r"^(.+\.)?",
    r"^(.*\.)*",
    r"^(.+\.)*",
    r"^([^.]+\.)*",
    r"^([^\.]+\.)*",
    r"^([a-z0-9-]+\.)*",
    r"^(|.*\.)",
    r"^(.*\.|)",
    r"(^|\.)",
    r"(\.|^)",
    r"(^|.*\.)",
];

/// The ways to write "one label or more".
const SOME_LABELS: [&str; 8] = [
    r"^.*\.",
    r"^.+\.",
    r"^(.*)\.",
    r"^(.+)\.",
    r"^([^.]+\.)+",
    r".*\.",
    r".+\.",
    r"\.",
];

/// The names of a lower-case expression for one name, for the subdomains of one, or for both. An unescaped dot matches more than that.
pub(crate) fn names(regex: &str) -> Option<Vec<String>> {
    let regex = regex.strip_suffix('$')?.replace("(?:", "(");
    let literal = |text: &str| {
        let is_plain = text
            .split(r"\.")
            .flat_map(str::chars)
            .all(|c| c.is_ascii_alphanumeric() || c == '-');
        is_plain.then(|| text.replace(r"\.", "."))
    };
    let after = |prefixes: &[&str]| prefixes.iter().find_map(|prefix| literal(regex.strip_prefix(prefix)?));
    if let Some(domain) = after(&ANY_LABELS) {
        return Some(vec![format!("*.{domain}"), domain]);
    }
    if let Some(domain) = after(&SOME_LABELS) {
        return Some(vec![format!("*.{domain}")]);
    }
    if let Some(domain) = after(&[r"^(www\.)?"]) {
        return Some(vec![format!("www.{domain}"), domain]);
    }
    after(&["^"]).map(|name| vec![name])
}
