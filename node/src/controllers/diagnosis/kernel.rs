//! Reads the kernel's UDP SNMP counters.

use std::fs;

/// Datagrams in this network namespace that matched no socket (RFC 1213, `udpNoPorts`); 0 if unavailable. This includes
/// replies from the wrong address, because upstream sockets are connected to their endpoint.
pub(super) fn datagrams_without_socket() -> u64 {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    no_ports(&read("/proc/net/snmp")) + no_ports_v6(&read("/proc/net/snmp6"))
}

/// A line of names and a line of values, each begun by `Udp:`.
fn no_ports(text: &str) -> u64 {
    let mut lines = text.lines().filter(|line| line.starts_with("Udp:"));
    let (Some(names), Some(values)) = (lines.next(), lines.next()) else {
        return 0;
    };
    let mut pairs = names.split_whitespace().zip(values.split_whitespace());
    let found = pairs.find(|(name, _)| *name == "NoPorts");
    found.and_then(|(_, value)| value.parse().ok()).unwrap_or(0)
}

/// A name and a value on each line.
fn no_ports_v6(text: &str) -> u64 {
    let mut pairs = text.lines().filter_map(|line| line.split_once(char::is_whitespace));
    let found = pairs.find(|(name, _)| *name == "Udp6NoPorts");
    found.and_then(|(_, value)| value.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_snmp_and_snmp6() {
        let four = "Tcp: RtoAlgorithm\nTcp: 1\nUdp: InDatagrams NoPorts InErrors\nUdp: 17 4 0\nUdpLite: InDatagrams NoPorts\nUdpLite: 0 9\n";
        assert_eq!(no_ports(four), 4);
        assert_eq!(no_ports("Udp: InDatagrams\nUdp: 17\n"), 0);
        assert_eq!(
            no_ports_v6("Udp6InDatagrams \t8\nUdp6NoPorts                     \t3\n"),
            3
        );
        assert_eq!((no_ports(""), no_ports_v6("")), (0, 0));
    }

    #[test]
    fn kernel_exposes_no_ports_counter() {
        assert!(fs::read_to_string("/proc/net/snmp").is_ok_and(|text| text.contains("NoPorts")));
    }
}
