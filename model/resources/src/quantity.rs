//! Byte quantities with a Kubernetes-style suffix.

/// Parses a number with an optional Kubernetes quantity suffix.
pub fn quantity(value: &str) -> Result<u64, &'static str> {
    let rule = "must be a number of bytes such as 5000, 10k, 4Mi or 1G";
    let digits = value
        .find(|letter: char| !letter.is_ascii_digit())
        .unwrap_or(value.len());
    let (number, suffix) = value.split_at(digits);
    let scale: u64 = match suffix {
        "" => 1,
        "k" => 1000,
        "M" => 1000_u64.pow(2),
        "G" => 1000_u64.pow(3),
        "T" => 1000_u64.pow(4),
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        "Ti" => 1 << 40,
        _ => return Err(rule),
    };
    let number: u64 = number.parse().map_err(|_| rule)?;
    number.checked_mul(scale).ok_or(rule)
}
