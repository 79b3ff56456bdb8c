//! Reference implementation of hostname matching.

/// The labels in reverse order. A wildcard ends with `*`, and an empty list matches any name.
pub(super) fn labels(pattern: Option<&String>) -> Vec<String> {
    let pattern = pattern.map_or("*", String::as_str);
    pattern.rsplit('.').map(str::to_owned).collect()
}

/// Whether `wide` matches every name that `narrow` matches.
pub(super) fn covers(wide: &[String], narrow: &[String]) -> bool {
    match wide.split_last() {
        Some((last, above)) if last == "*" => narrow.len() > above.len() && narrow.starts_with(above),
        _ => wide == narrow,
    }
}

/// The higher, the more specific: exact names first, then by labels.
pub(super) fn specificity(pattern: &[String]) -> (bool, usize) {
    (pattern.last().is_none_or(|last| last != "*"), pattern.len())
}

/// The item with the most specific matching pattern; the first wins ties.
pub(super) fn best<'a, T>(items: impl Iterator<Item = (&'a Vec<String>, T)>, server_name: Option<&str>) -> Option<T> {
    let server_name = server_name.map(|name| labels(Some(&name.to_lowercase())));
    let matching = items.filter(|(pattern, _)| match &server_name {
        Some(server_name) => covers(pattern, server_name),
        None => pattern.len() == 1 && pattern[0] == "*",
    });
    let mut found: Vec<_> = matching.collect();
    found.sort_by_key(|(pattern, _)| std::cmp::Reverse(specificity(pattern)));
    found.into_iter().next().map(|(_, item)| item)
}
