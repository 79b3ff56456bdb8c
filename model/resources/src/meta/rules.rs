//! Validation of `metadata` (Kubernetes ObjectMeta).

use super::ObjectMeta;
use crate::format::{self, is_label_value, is_qualified_name};
use crate::kind::KindInfo;
use crate::validation::{FieldErrors, ShownText};

/// Longest name of an object.
const MAX_NAME_LENGTH: usize = 253;
/// Maximum length of a DNS label, and so of namespace and Service names.
const MAX_LABEL_LENGTH: usize = 63;
/// Maximum total size of annotation keys and values.
const MAX_ANNOTATION_BYTES: usize = 256 * 1024;

/// The name format of a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameRule {
    /// One DNS label.
    Label,
    /// DNS labels joined by dots.
    Subdomain,
    /// Any path segment, such as `system:node`. Used by roles and bindings.
    PathSegment,
}

impl NameRule {
    fn check(self, name: &str, path: &str, errors: &mut FieldErrors) {
        let (limit, pattern) = match self {
            NameRule::Label => (MAX_LABEL_LENGTH, format::DNS_LABEL),
            NameRule::Subdomain => (MAX_NAME_LENGTH, format::DNS_SUBDOMAIN),
            NameRule::PathSegment => (MAX_NAME_LENGTH, format::PATH_SEGMENT),
        };
        if name.len() > limit {
            errors.too_long(path, name.len(), limit, "characters");
        }
        format::check(pattern, name, path, errors);
    }
}

/// Checks `metadata`. An empty `namespace` is left to the API, which knows it from the path.
pub(crate) fn check(meta: &ObjectMeta, info: &KindInfo, names: NameRule, errors: &mut FieldErrors) {
    check_name(meta, names, errors);
    if !info.namespaced && !meta.namespace.is_empty() {
        errors.forbidden(
            "metadata.namespace",
            format_args!(
                "{}: must not be set, {} is cluster-scoped",
                ShownText(&meta.namespace),
                info.name
            ),
        );
    } else if !meta.namespace.is_empty() {
        NameRule::Label.check(&meta.namespace, "metadata.namespace", errors);
    }
    for (key, value) in &meta.labels {
        check_label(key, value, "metadata.labels", errors);
    }
    for key in meta.annotations.keys() {
        // Kubernetes allows upper case in the prefix of an annotation's key.
        check_key(&key.to_lowercase(), key, "metadata.annotations", errors);
    }
    let bytes: usize = meta
        .annotations
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum();
    if bytes > MAX_ANNOTATION_BYTES {
        errors.too_long("metadata.annotations", bytes, MAX_ANNOTATION_BYTES, "bytes");
    }
    check_owners(meta, errors);
    for (index, finalizer) in meta.finalizers.iter().enumerate() {
        check_key(finalizer, finalizer, &format!("metadata.finalizers[{index}]"), errors);
    }
}

fn check_name(meta: &ObjectMeta, names: NameRule, errors: &mut FieldErrors) {
    if !meta.name.is_empty() {
        names.check(&meta.name, "metadata.name", errors);
    } else if meta.generate_name.is_empty() {
        errors.required("metadata.name", "name or generateName must be set");
    }
    if !meta.generate_name.is_empty() {
        // The prefix may end in `-` or `.`, because a suffix follows.
        let mut probe = meta.generate_name.clone();
        if probe.ends_with(['-', '.']) {
            probe.push('a');
        }
        names.check(&probe, "metadata.generateName", errors);
    }
}

fn check_owners(meta: &ObjectMeta, errors: &mut FieldErrors) {
    let mut controllers = 0;
    for (index, owner) in meta.owner_references.iter().enumerate() {
        for (field, value) in [
            ("apiVersion", &owner.api_version),
            ("kind", &owner.kind),
            ("name", &owner.name),
            ("uid", &owner.uid.0),
        ] {
            if value.is_empty() {
                errors.required(
                    format!("metadata.ownerReferences[{index}].{field}"),
                    "must not be empty",
                );
            }
        }
        controllers += usize::from(owner.controller == Some(true));
    }
    if controllers > 1 {
        errors.add(
            "metadata.ownerReferences",
            crate::validation::CauseReason::FieldValueInvalid,
            format_args!("{controllers} references have controller true: must be at most one"),
        );
    }
}

/// Checks one label; `path` is that of the map.
pub(crate) fn check_label(key: &str, value: &str, path: &str, errors: &mut FieldErrors) {
    check_label_key(key, path, errors);
    if !is_label_value(value) {
        errors.invalid_text(
            path,
            value,
            format_args!(
                "value of label {} must be at most 63 letters, digits, '-', '_' and '.', and must start and end with \
                 a letter or digit",
                ShownText(key)
            ),
        );
    }
}

/// Checks the key of a label.
pub(crate) fn check_label_key(key: &str, path: &str, errors: &mut FieldErrors) {
    check_key(key, key, path, errors);
}

/// Checks text that must be a qualified name, such as `example.com/name`.
pub(crate) fn check_qualified_name(text: &str, path: &str, errors: &mut FieldErrors) {
    check_key(text, text, path, errors);
}

fn check_key(probe: &str, shown: &str, path: &str, errors: &mut FieldErrors) {
    if !is_qualified_name(probe) {
        errors.invalid_text(
            path,
            shown,
            "must be a name of at most 63 letters, digits, '-', '_' and '.' that starts and ends with a letter or digit, \
             optionally prefixed by a DNS name and '/', such as example.com/name",
        );
    }
}
