//! One rule set, as each of the usual firewalls takes it.

use std::net::IpAddr;

use guideway_chaos_tests::lab::site::Site;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Accept,
    Drop,
    Reject,
}

/// A verdict on one client's sessions of one protocol.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    pub(super) client: IpAddr,
    /// `tcp` or `udp`.
    pub(super) protocol: &'static str,
    pub(super) verdict: Verdict,
}

/// The rules for the ports from `first_port` to `last_port`. Established connections are always accepted.
#[derive(Debug)]
pub(super) struct RuleSet {
    pub(super) first_port: u16,
    pub(super) last_port: u16,
    pub(super) rules: Vec<Rule>,
    pub(super) default: Verdict,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Tool {
    Nftables,
    /// With the kernel's xtables, since ufw uses iptables on nftables.
    Iptables,
    Ufw,
    Firewalld,
}

const PROTOCOLS: [&str; 2] = ["tcp", "udp"];

impl Verdict {
    /// As nftables and firewalld spell it.
    fn name(self) -> &'static str {
        match self {
            Verdict::Accept => "accept",
            Verdict::Drop => "drop",
            Verdict::Reject => "reject",
        }
    }

    fn ufw_name(self) -> &'static str {
        match self {
            Verdict::Accept => "allow",
            Verdict::Drop => "deny",
            Verdict::Reject => "reject",
        }
    }
}

impl Tool {
    /// Replaces the rules of a node, with the tool's own way to reload.
    pub(super) fn load(self, site: &Site, node: u8, set: &RuleSet) {
        match self {
            Tool::Nftables => load_nftables(site, node, set),
            Tool::Iptables => load_iptables(site, node, set),
            Tool::Ufw => load_ufw(site, node, set),
            Tool::Firewalld => load_firewalld(site, node, set),
        }
    }

    pub(super) fn remove(self, site: &Site, node: u8) {
        match self {
            Tool::Nftables => drop(site.lab.must(node, "nft delete table inet strict")),
            Tool::Iptables => drop(site.lab.must(node, "iptables-legacy -F; ip6tables-legacy -F")),
            Tool::Ufw => ufw(site, node, "ufw disable"),
            Tool::Firewalld => site.lab.firewall_cmd(node, "--reload"),
        }
    }
}

/// Flushes all rules and loads a saved listing, as Debian's service does. That listing has the node's own tables too.
fn load_nftables(site: &Site, node: u8, set: &RuleSet) {
    let ports = format!("{}-{}", set.first_port, set.last_port);
    let mut lines = "ct state established,related accept\n".to_owned();
    for rule in &set.rules {
        let family = if rule.client.is_ipv4() { "ip" } else { "ip6" };
        let (client, protocol, verdict) = (rule.client, rule.protocol, rule.verdict.name());
        lines += &format!("{family} saddr {client} {protocol} dport {ports} {verdict}\n");
    }
    for protocol in PROTOCOLS {
        lines += &format!("{protocol} dport {ports} {}\n", set.default.name());
    }
    let script = format!(
        "nft 'add table inet strict; delete table inet strict'
         saved=$(nft list ruleset)
         nft -f - <<END
         flush ruleset
         $saved
         table inet strict {{
           chain input {{
             type filter hook input priority 0
             {lines}
           }}
         }}\nEND"
    );
    site.lab.must(node, &script);
}

fn load_iptables(site: &Site, node: u8, set: &RuleSet) {
    let ports = format!("{}:{}", set.first_port, set.last_port);
    for (program, is_ipv4) in [("iptables-legacy-restore", true), ("ip6tables-legacy-restore", false)] {
        let mut lines = "-A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT\n".to_owned();
        for rule in set.rules.iter().filter(|rule| rule.client.is_ipv4() == is_ipv4) {
            let (client, protocol, target) = (rule.client, rule.protocol, rule.verdict.name().to_uppercase());
            lines += &format!("-A INPUT -s {client} -p {protocol} --dport {ports} -j {target}\n");
        }
        for protocol in PROTOCOLS {
            let target = set.default.name().to_uppercase();
            lines += &format!("-A INPUT -p {protocol} --dport {ports} -j {target}\n");
        }
        let script = format!("{program} --wait <<END\n*filter\n{lines}COMMIT\nEND");
        site.lab.must(node, &script);
    }
}

fn load_ufw(site: &Site, node: u8, set: &RuleSet) {
    let ports = format!("{}:{}", set.first_port, set.last_port);
    let mut commands = "ufw --force reset; ufw logging off; ufw allow 7443:7444/tcp; ufw allow 7446/udp".to_owned();
    for rule in &set.rules {
        let (client, protocol, verdict) = (rule.client, rule.protocol, rule.verdict.ufw_name());
        commands += &format!("; ufw {verdict} from {client} to any port {ports} proto {protocol}");
    }
    for protocol in PROTOCOLS {
        commands += &format!("; ufw {} {ports}/{protocol}", set.default.ufw_name());
    }
    ufw(site, node, &format!("{commands}; ufw --force enable; ufw reload"));
}

/// Runs commands with a node's own copy of ufw's files.
fn ufw(site: &Site, node: u8, commands: &str) {
    let own = site.lab.boxes().folder(node).join("ufw").display().to_string();
    // `ufw reset` names its backups after the second.
    let script =
        format!("mount --bind {own} /etc/ufw; mount -t tmpfs tmpfs /run; rm -f /etc/ufw/*.rules.*; {commands}");
    site.lab.must(
        node,
        &format!("[ -d {own} ] || cp -r /etc/ufw {own}; unshare --mount sh -ec '{script}'"),
    );
}

fn load_firewalld(site: &Site, node: u8, set: &RuleSet) {
    let port = |protocol| format!("port port={}-{} protocol={protocol}", set.first_port, set.last_port);
    let mut arguments = String::new();
    for rule in &set.rules {
        let family = if rule.client.is_ipv4() { "ipv4" } else { "ipv6" };
        let (client, port, verdict) = (rule.client, port(rule.protocol), rule.verdict.name());
        arguments +=
            &format!(" --add-rich-rule 'rule priority=-2 family={family} source address={client} {port} {verdict}'");
    }
    for protocol in PROTOCOLS {
        let (port, verdict) = (port(protocol), set.default.name());
        arguments += &format!(" --add-rich-rule 'rule priority=-1 {port} {verdict}'");
    }
    site.lab.firewall_cmd(node, "--reload");
    site.lab.firewall_cmd(node, &arguments);
}
