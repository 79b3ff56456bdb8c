//! How an error names the settings of a service.

/// The fields whose flags have other names.
const FLAGS: [(&str, &str); 8] = [
    ("redirectToHTTPS", "redirect-to-https"),
    ("ports", "port"),
    ("endpoints", "to"),
    ("addEndpoints", "add"),
    ("removeEndpoints", "remove"),
    ("weights", "weight"),
    ("hostnames", "sni"),
    ("addresses", "address"),
];

/// The fields that have no flag.
const WITHOUT_FLAG: [&str; 5] = ["protocol", "httpPorts", "deny", "backend", "backendTLS"];

/// The terms in which the user has written the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Naming {
    /// The paths of fields, such as `spec.hostnames`.
    #[default]
    Fields,
    /// The flags of `guideway expose`, such as `--sni`.
    Flags,
}

impl Naming {
    /// The name of a field of a service's `spec`, or of a path in one.
    pub fn of(self, field: &str) -> String {
        let first = field.split(['.', '[']).next().unwrap_or_default();
        if self == Naming::Fields || WITHOUT_FLAG.contains(&first) {
            return format!("spec.{field}");
        }
        if first != field {
            return format!("{} {}", self.of(first), field[first.len()..].trim_start_matches('.'));
        }
        if let Some((_, flag)) = FLAGS.iter().find(|(name, _)| *name == field) {
            return format!("--{flag}");
        }
        let mut flag = "--".to_owned();
        for letter in field.chars() {
            if letter.is_ascii_uppercase() {
                flag.push('-');
            }
            flag.push(letter.to_ascii_lowercase());
        }
        flag
    }
}
