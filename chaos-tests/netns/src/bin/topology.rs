//! `topology PORT=CIDR...` builds hosts on one switch, for scripts. Each has `eth0` with that address, on a port with that name.
//!
//! It prints one line with the namespaces of the switch and the hosts. When its standard input ends, it removes them, and kills the processes in them except its parent.
#![forbid(unsafe_code)]

use std::io::{self, Write};

use guideway_netns::{Namespace, Switch};

fn main() -> io::Result<()> {
    let (switch, mut hosts) = (Switch::new(), Vec::new());
    for argument in std::env::args().skip(1) {
        let (port, address) =
            (argument.split_once('=')).ok_or_else(|| io::Error::other(format!("{argument:?} is not PORT=CIDR")))?;
        let host = Namespace::new();
        switch.connect(&host, "eth0", ("switch", port));
        host.ip(&format!("address add {address} dev eth0"));
        hosts.push(host);
    }
    let names = Vec::from_iter([&*switch].into_iter().chain(&hosts).map(Namespace::name));
    writeln!(io::stdout(), "{}", names.join(" "))?;
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}
