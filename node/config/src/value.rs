//! From a TOML value to a valid setting. `None` means that the value breaks its key's rule.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use guideway_dataplane::Driver;
use guideway_resources::resource::IpAddressPool;
use toml::de::DeValue;
use tracing_subscriber::filter::{LevelFilter, Targets};

use super::{AccessLogTarget, AuditTarget, LogFormat};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const TIB: u64 = 1 << 40;
const MAX_FLOWS: u32 = 1 << 24;
const MAX_THREADS: usize = 1024;
const MAX_SOURCE_ADDRESSES: usize = 64;
const MAX_NAME_SERVERS: usize = 8;

/// Level caps for noisy libraries. openraft's calls also return their errors to the caller, and its replication logs an
/// unreachable member on every heartbeat.
const QUIET: [(&str, LevelFilter); 5] = [
    ("openraft", LevelFilter::ERROR),
    ("openraft::raft", LevelFilter::OFF),
    ("sled", LevelFilter::WARN),
    ("h2", LevelFilter::WARN),
    ("hyper", LevelFilter::WARN),
];

pub(super) fn node_name(value: &DeValue<'_>) -> Option<String> {
    let name = value.as_str()?;
    let inside = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let valid = (1..=63).contains(&name.len())
        && name.bytes().all(|byte| inside(byte) || byte == b'-')
        && !name.starts_with('-')
        && !name.ends_with('-');
    valid.then(|| name.to_owned())
}

pub(super) fn optional_path(value: &DeValue<'_>) -> Option<Option<PathBuf>> {
    match value.as_str()? {
        "" => Some(None),
        _ => absolute_path(value).map(Some),
    }
}

pub(super) fn absolute_path(value: &DeValue<'_>) -> Option<PathBuf> {
    let path = PathBuf::from(value.as_str()?);
    path.is_absolute().then_some(path)
}

pub(super) fn loopback(value: &DeValue<'_>) -> Option<SocketAddr> {
    let address: SocketAddr = value.as_str()?.parse().ok()?;
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    (address.ip().is_loopback() && address.port() != 0).then_some(address)
}

pub(super) fn listen(value: &DeValue<'_>) -> Option<SocketAddr> {
    let address: SocketAddr = value.as_str()?.parse().ok()?;
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    (address.port() != 0).then_some(address)
}

pub(super) fn audit_target(value: &DeValue<'_>) -> Option<AuditTarget> {
    match value.as_str()? {
        "off" => Some(AuditTarget::Off),
        "data_dir" => Some(AuditTarget::DataDir),
        _ => absolute_path(value).map(AuditTarget::File),
    }
}

pub(super) fn log_bytes(value: &DeValue<'_>) -> Option<u64> {
    size(value, MIB, 16 * GIB)
}

pub(super) fn log_files(value: &DeValue<'_>) -> Option<u32> {
    number(value, 0, 1000)
}

pub(super) fn queue_length(value: &DeValue<'_>) -> Option<u32> {
    number(value, 1, 1_000_000)
}

pub(super) fn audit_timeout(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::from_millis(1), MINUTE)
}

pub(super) fn backup_interval(value: &DeValue<'_>) -> Option<Option<Duration>> {
    match value.as_str()? {
        "off" => Some(None),
        _ => duration(value, Duration::from_secs(1), 30 * DAY).map(Some),
    }
}

pub(super) fn backup_files(value: &DeValue<'_>) -> Option<u32> {
    number(value, 1, 10_000)
}

pub(super) fn reachable(value: &DeValue<'_>) -> Option<SocketAddr> {
    let address: SocketAddr = value.as_str()?.parse().ok()?;
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    (!address.ip().is_unspecified() && !address.ip().is_multicast() && address.port() != 0).then_some(address)
}

pub(super) fn certificate_life(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::from_secs(2), 825 * DAY)
}

pub(super) fn data_address(value: &DeValue<'_>) -> Option<Option<IpAddr>> {
    match value.as_str()? {
        "all" => Some(None),
        text => Some(Some(address(text)?)),
    }
}

pub(super) fn threads(value: &DeValue<'_>) -> Option<NonZeroUsize> {
    if value.as_str() == Some("auto") {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        return NonZeroUsize::new(cores.min(MAX_THREADS));
    }
    let number = value.as_integer()?;
    let count = usize::from_str_radix(number.as_str(), number.radix()).ok()?;
    NonZeroUsize::new(count).filter(|count| count.get() <= MAX_THREADS)
}

pub(super) fn source_addresses(value: &DeValue<'_>) -> Option<Vec<IpAddr>> {
    let entries = value.as_array()?;
    let mut addresses = Vec::new();
    for entry in entries.iter() {
        let next = address(entry.get_ref().as_str()?)?;
        if addresses.contains(&next) || addresses.len() == MAX_SOURCE_ADDRESSES {
            return None;
        }
        addresses.push(next);
    }
    Some(addresses)
}

pub(super) fn name_servers(value: &DeValue<'_>) -> Option<Vec<SocketAddr>> {
    let mut servers = Vec::new();
    for entry in value.as_array()?.iter() {
        let on_port_53 = address(entry.get_ref().as_str()?).filter(|ip| !ip.is_unspecified() && !ip.is_multicast());
        let next = reachable(entry.get_ref()).or(on_port_53.map(|ip| SocketAddr::new(ip, 53)))?;
        if servers.contains(&next) || servers.len() == MAX_NAME_SERVERS {
            return None;
        }
        servers.push(next);
    }
    Some(servers)
}

pub(super) fn keep_names(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::from_secs(1), DAY)
}

pub(super) fn connect_timeout(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::from_millis(1), 10 * MINUTE)
}

pub(super) fn idle_timeout(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::from_secs(1), WEEK)
}

pub(super) fn flows(value: &DeValue<'_>) -> Option<u32> {
    number(value, 1, MAX_FLOWS)
}

pub(super) fn forwarded_flows(value: &DeValue<'_>) -> Option<u32> {
    number(value, 1024, MAX_FLOWS)
}

pub(super) fn port(value: &DeValue<'_>) -> Option<u16> {
    u16::try_from(number(value, 1, u16::MAX.into())?).ok()
}

/// Failure detection must end well within the lease of an address.
pub(super) fn heartbeat_interval(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::from_millis(20), Duration::from_millis(300))
}

pub(super) fn hooks(value: &DeValue<'_>) -> Option<BTreeMap<String, PathBuf>> {
    let entries = value.as_table()?.iter().map(|(name, path)| {
        let name = Some(name.get_ref().to_string()).filter(|name| IpAddressPool::is_hook_name(name))?;
        Some((name, absolute_path(path.get_ref())?))
    });
    entries.collect()
}

pub(super) fn http_proxy(value: &DeValue<'_>) -> Option<Option<guideway_https::Proxy>> {
    match value.as_str()? {
        "" => Some(None),
        url => guideway_https::Proxy::parse(url).map(Some),
    }
}

pub(super) fn proxy_exceptions(value: &DeValue<'_>) -> Option<Vec<guideway_https::Exception>> {
    let texts = value.as_array()?.iter().map(|item| item.get_ref().as_str());
    texts.map(|text| guideway_https::Exception::parse(text?)).collect()
}

pub(super) fn hook_duration(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::from_secs(1), HOUR)
}

pub(super) fn raft_heartbeat_interval(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::from_millis(10), Duration::from_secs(10))
}

pub(super) fn raft_failure_timeout(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::from_millis(100), MINUTE)
}

pub(super) fn raft_request_timeout(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::from_secs(1), Duration::from_secs(20))
}

pub(super) fn timeout_scale(value: &DeValue<'_>) -> Option<u32> {
    number(value, 1, 255)
}

pub(super) fn tries(value: &DeValue<'_>) -> Option<u8> {
    u8::try_from(number(value, 1, u8::MAX.into())?).ok()
}

fn number(value: &DeValue<'_>, least: u32, most: u32) -> Option<u32> {
    let number = value.as_integer()?;
    let count = u32::from_str_radix(number.as_str(), number.radix()).ok()?;
    (least..=most).contains(&count).then_some(count)
}

pub(super) fn start_wait(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::ZERO, 10 * MINUTE)
}

pub(super) fn shutdown_deadline(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::ZERO, HOUR)
}

pub(super) fn upgrade_deadline(value: &DeValue<'_>) -> Option<Duration> {
    duration(value, Duration::ZERO, WEEK)
}

pub(super) fn snapshot_log_bytes(value: &DeValue<'_>) -> Option<u64> {
    size(value, MIB, 16 * GIB)
}

pub(super) fn free_space_mark(value: &DeValue<'_>) -> Option<u64> {
    size(value, 0, TIB)
}

pub(super) fn boolean(value: &DeValue<'_>) -> Option<bool> {
    value.as_bool()
}

pub(super) fn driver(value: &DeValue<'_>) -> Option<Driver> {
    let name = value.as_str()?;
    [Driver::Auto, Driver::IoUring, Driver::Epoll]
        .into_iter()
        .find(|driver| driver.name() == name)
}

pub(super) fn access_log_target(value: &DeValue<'_>) -> Option<AccessLogTarget> {
    match value.as_str()? {
        "off" => Some(AccessLogTarget::Off),
        "stdout" => Some(AccessLogTarget::Stdout),
        _ => absolute_path(value).map(AccessLogTarget::File),
    }
}

pub(super) fn log_level(value: &DeValue<'_>) -> Option<Targets> {
    let parts: Vec<&str> = value.as_str()?.split(',').map(str::trim).collect();
    // `Targets` would read an unknown word as a module to trace, and an empty one as `error`.
    let known = |part: &&str| part.contains('=') || (!part.is_empty() && part.parse::<LevelFilter>().is_ok());
    if !parts.iter().all(known) {
        return None;
    }
    let text = parts.join(",");
    let mut targets: Targets = text.parse().ok()?;
    let most = targets.default_level().unwrap_or(LevelFilter::OFF);
    for (library, level) in QUIET {
        let named = library.split("::").next().is_some_and(|name| text.contains(name));
        if !named {
            targets = targets.with_target(library, level.min(most));
        }
    }
    Some(targets)
}

pub(super) fn log_format(value: &DeValue<'_>) -> Option<LogFormat> {
    match value.as_str()? {
        "text" => Some(LogFormat::Text),
        "json" => Some(LogFormat::Json),
        _ => None,
    }
}

/// IPv4-mapped addresses count as IPv4, as in flow keys.
fn address(text: &str) -> Option<IpAddr> {
    let text = text.trim();
    let text = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(text);
    text.parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// A duration within `least..=most`.
fn duration(value: &DeValue<'_>, least: Duration, most: Duration) -> Option<Duration> {
    let duration = guideway_resources::duration::parse(value.as_str()?)?;
    (least..=most).contains(&duration).then_some(duration)
}

/// A whole number and a unit, `64MiB`; within `least..=most`.
fn size(value: &DeValue<'_>, least: u64, most: u64) -> Option<u64> {
    let (count, unit) = number_and_unit(value.as_str()?)?;
    let unit_bytes = match unit {
        "B" => 1,
        "KiB" => 1 << 10,
        "MiB" => MIB,
        "GiB" => GIB,
        "TiB" => TIB,
        _ => return None,
    };
    let bytes: u64 = count.checked_mul(unit_bytes)?;
    (least..=most).contains(&bytes).then_some(bytes)
}

fn number_and_unit(text: &str) -> Option<(u64, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit())?;
    let (digits, unit) = text.split_at(end);
    Some((digits.parse().ok()?, unit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;

    #[test]
    fn libraries_are_quiet_unless_they_are_named() {
        let level = |text: &'static str| log_level(&DeValue::String(text.into())).expect("a level");
        let default = level("info");
        assert!(default.would_enable("guideway_node::run", &Level::INFO));
        assert!(!default.would_enable("openraft::replication", &Level::WARN));
        assert!(default.would_enable("openraft::replication", &Level::ERROR));
        assert!(!default.would_enable("openraft::raft::raft_inner", &Level::ERROR));
        assert!(level("info,openraft=debug").would_enable("openraft::raft::raft_inner", &Level::DEBUG));
        assert!(!level("off").would_enable("openraft::replication", &Level::ERROR));
    }
}
