//! Validation shared by Secret and ConfigMap: keys, size and immutability.

use crate::validation::FieldErrors;

/// Maximum total size of the values in a Secret or ConfigMap, as in Kubernetes.
const MAX_DATA_BYTES: usize = 1024 * 1024;
/// Longest key.
const MAX_KEY_LENGTH: usize = 253;
/// Message for data that must not change.
const IMMUTABLE: &str = "field is immutable when `immutable` is set";

/// Checks that each key is a valid file name.
pub(super) fn check_keys<'a>(keys: impl Iterator<Item = &'a String>, field: &str, errors: &mut FieldErrors) {
    for key in keys {
        let path = format!("{field}[{key}]");
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_' | '.');
        if key.len() > MAX_KEY_LENGTH {
            errors.too_long(path, key.len(), MAX_KEY_LENGTH, "characters");
        } else if key.is_empty() || !key.chars().all(is_plain) {
            errors.invalid_text(
                path,
                key,
                "key must be letters, digits, '-', '_' and '.', such as tls.crt",
            );
        } else if key == "." || key.starts_with("..") {
            errors.invalid_text(path, key, "key must not be '.' and must not start with '..'");
        }
    }
}

/// Checks the size of all values together.
pub(super) fn check_size(bytes: usize, errors: &mut FieldErrors) {
    if bytes > MAX_DATA_BYTES {
        errors.too_long("data", bytes, MAX_DATA_BYTES, "bytes");
    }
}

/// Checks an update that changes `immutable` from `before` to `now`. `fields` says whether each data field is
/// unchanged.
pub(super) fn check_immutable(
    before: Option<bool>,
    now: Option<bool>,
    fields: &[(&str, bool)],
    errors: &mut FieldErrors,
) {
    if before != Some(true) {
        return;
    }
    if now != Some(true) {
        errors.forbidden("immutable", IMMUTABLE);
    }
    for (field, _) in fields.iter().filter(|(_, same)| !same) {
        errors.forbidden(*field, IMMUTABLE);
    }
}
