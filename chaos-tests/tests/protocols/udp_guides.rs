//! Promise: the guides to RADIUS, IPsec, and SIP with RTP keep each real client on one server across ports.
//!
//! Needs root, FreeRADIUS, SIPp, strongSwan and the tools: ip, ss.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use guideway_chaos_tests::lab::OUTSIDE;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::workload::clients::Flow;
use guideway_chaos_tests::{page, wait};

const SERVERS: [u8; 2] = [ENDPOINTS[0], ENDPOINTS[1]];
/// Without affinity, all of them stay on one server once in 256 runs.
const CLIENTS: u8 = 8;

/// Runs a guide's command and applies its manifest, with the site's addresses.
fn follow(site: &Site, guide: &str) {
    let address = site.addresses[IPV4].to_string();
    for block in page::blocks(Path::new(&format!("docs/protocols/{guide}.md"))) {
        let text = (block.text.replace("192.0.2.100", &address))
            .replace("192.0.2.4", &site.lab.v4(SERVERS[0]).to_string())
            .replace("192.0.2.5", &site.lab.v4(SERVERS[1]).to_string());
        let arguments = match text.trim().strip_prefix("guideway ") {
            Some(command) if command.contains("--address") => command.to_owned(),
            Some(command) => format!("{command} --address {address}"),
            None => format!("apply --wait -f {}", write(site, 1, guide, &text)),
        };
        site.lab
            .guideway(1, &arguments)
            .unwrap_or_else(|failure| panic!("{guide}:{}: {failure}", block.line));
    }
}

/// Returns the path.
fn write(site: &Site, number: u8, name: &str, text: &str) -> String {
    let path = site.lab.boxes().folder(number).join(name);
    std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
    std::fs::write(&path, text).expect("a file");
    path.display().to_string()
}

fn start(site: &Site, number: u8, command: &str, port: u16) -> Process {
    let process = site.lab.boxes().start(number, command);
    wait::until(&format!("{command} listens"), || {
        let sockets = site.lab.must(number, &format!("ss -Hlun sport = :{port}"));
        (!sockets.trim().is_empty()).then_some(()).ok_or_else(|| process.tail())
    });
    process
}

/// Asks for the servers of new clients until there have been enough, and each server has had one.
fn assert_spread(site: &Site, first: u8, server_of: impl Fn(IpAddr) -> u8) {
    let mut seen = BTreeSet::new();
    for (count, last) in (1..).zip(first..first + 30) {
        let client = site.lab.v4(last);
        site.lab.must(OUTSIDE, &format!("ip address add {client}/32 dev eth0"));
        seen.insert(server_of(client));
        site.lab.must(OUTSIDE, &format!("ip address del {client}/32 dev eth0"));
        if count >= CLIENTS && seen.len() == SERVERS.len() {
            return;
        }
    }
    panic!("only {seen:?} got clients");
}

pub(crate) fn radius(site: &Site) {
    let _servers = SERVERS.map(|number| {
        let reply = format!("update reply {{\nReply-Message := \"box-{number}\"\n}}");
        let config = format!(
            "client balancer {{\nipaddr = {}/24\nsecret = shared\n}}\nmodules {{\nalways ok {{\nrcode = ok\n}}\n}}\nserver default {{\n\
             listen {{\ntype = auth\nipaddr = *\nport = 1812\n}}\nlisten {{\ntype = acct\nipaddr = *\nport = 1813\n}}\n\
             authorize {{\n{reply}\nupdate control {{\nAuth-Type := Accept\n}}\n}}\naccounting {{\n{reply}\nok\n}}\n}}\n",
            site.lab.v4(0)
        );
        let path = write(site, number, "radius/radiusd.conf", &config);
        start(site, number, &format!("/usr/sbin/freeradius -X -d $(dirname {path})"), 1813)
    });
    follow(site, "radius");
    assert_spread(site, 160, |client| {
        let [login, accounting] =
            [("auth", "User-Password=any"), ("acct", "Acct-Status-Type=Start")].map(|(kind, attribute)| {
                let request = format!("User-Name=user,{attribute},Packet-Src-IP-Address={client}");
                let reply = site.lab.must(
                    OUTSIDE,
                    &format!("echo {request} | radclient -x {} {kind} shared", site.addresses[IPV4]),
                );
                SERVERS
                    .into_iter()
                    .find(|number| reply.contains(&format!("box-{number}")))
                    .unwrap_or_else(|| panic!("{reply}"))
            });
        assert_eq!(login, accounting, "{client}");
        login
    });
}

/// Starts strongSwan, and returns it with the start of a `swanctl` command for it.
fn charon(site: &Site, number: u8) -> (Process, String) {
    let socket = format!("unix://{}", write(site, number, "vici", ""));
    let plugins = "random nonce aes sha1 sha2 hmac kdf gmp kernel-netlink socket-default vici";
    let config = format!(
        "charon {{\nload = {plugins}\ninstall_routes = no\nplugins {{\nvici {{\nsocket = {socket}\n}}\n}}\n}}\nswanctl {{\nload = pem\nsocket = {socket}\n}}\n"
    );
    let environment = format!(
        "env STRONGSWAN_CONF={}",
        write(site, number, "strongswan.conf", &config)
    );
    // The path of its PID file is fixed.
    let command =
        format!("{environment} unshare --mount sh -c 'mount -t tmpfs none /run && exec /usr/lib/ipsec/charon'");
    (
        start(site, number, &command, 4500),
        format!("{environment} /usr/sbin/swanctl"),
    )
}

/// The tunnels have no child SA, which would need ESP in the kernel. Its packets would take the same flow on port 4500.
pub(crate) fn ipsec(site: &Site) {
    let load = |number: u8, swanctl: &str, ends: &str| {
        let config = format!(
            "connections {{\nvpn {{\nversion = 2\nproposals = aes128-sha256-modp2048\n{ends}\n}}\n}}\nsecrets {{\nike {{\nsecret = shared\n}}\n}}\n"
        );
        let command = format!(
            "{swanctl} --load-all --file {}",
            write(site, number, "swanctl.conf", &config)
        );
        wait::until("strongSwan has its configuration", || {
            site.lab.try_run(number, &command)
        });
    };
    let gateways = SERVERS.map(|number| (number, charon(site, number)));
    for (number, (_, swanctl)) in &gateways {
        load(
            *number,
            swanctl,
            "local {\nauth = psk\nid = gateway\n}\nremote {\nauth = psk\n}",
        );
    }
    follow(site, "ipsec");
    let (_client, swanctl) = charon(site, OUTSIDE);
    assert_spread(site, 190, |client| {
        let ends = format!(
            "local_addrs = {client}\nremote_addrs = {}\nchildless = force\nmobike = no\nlocal {{\nauth = psk\nid = {client}\n}}\n\
             remote {{\nauth = psk\nid = gateway\n}}",
            site.addresses[IPV4]
        );
        load(OUTSIDE, &swanctl, &ends);
        let log = site
            .lab
            .must(OUTSIDE, &format!("{swanctl} --initiate --ike vpn --timeout 60"));
        assert!(log.contains("[4500]"), "{log}");
        let gateway = gateways.iter().find(|(number, (_, swanctl))| {
            site.lab
                .must(*number, &format!("{swanctl} --list-sas"))
                .contains(&format!("'{client}'"))
        });
        site.lab
            .must(OUTSIDE, &format!("{swanctl} --terminate --ike vpn --timeout 60"));
        gateway.expect("a gateway has the tunnel").0
    });
}

/// The SDP's port tells which server has taken a call. The media go to another, which both serve.
pub(crate) fn sip_and_rtp(site: &Site) {
    const MEDIA_PORT: u16 = 16_400;
    let (address, offered_port) = (site.addresses[IPV4], |number: u8| 17_000 + 10 * u16::from(number));
    let _servers = SERVERS.map(|number| {
        let command = format!(
            "sipp -sn uas -nostdin -i {} -p 5060 -mp {}",
            site.lab.v4(number),
            offered_port(number)
        );
        let media = Route::new(site, "UDP", Mode::Nat).start_server(site, number, MEDIA_PORT);
        (start(site, number, &command, 5060), media)
    });
    follow(site, "sip");
    assert_spread(site, 130, |client| {
        let messages = write(site, OUTSIDE, "sip-messages", "");
        let call = format!(
            "sipp -sn uac -nostdin -m 1 -timeout 60s -timeout_error -i {client} -trace_msg -message_file {messages} {address}"
        );
        site.lab.must(OUTSIDE, &call);
        let messages = std::fs::read_to_string(messages).expect("a trace");
        let media = wait::until(&format!("the media of {client} get an answer"), || {
            let open = || Flow::open((address, MEDIA_PORT).into(), client);
            site.lab.inside(OUTSIDE, open).map_err(|error| error.to_string())
        });
        let server = media.greeting.endpoint;
        assert!(
            messages.contains(&format!("m=audio {} ", offered_port(server))),
            "{client}: {messages}"
        );
        server
    });
}
