//! Promise: one import replaces a running HAProxy with keepalived, and takes the address only once keepalived has released it.
//!
//! Needs root, which makes network namespaces, and HAProxy, and keepalived, and the tools: ip.

use guideway_chaos_tests::lab::service::{self, PORT, Servers};
use guideway_chaos_tests::lab::{Lab, OUTSIDE};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::traffic::Session;
use rustix::process::Signal;

pub(crate) fn cut_over_from_haproxy_with_keepalived(lab: &mut Lab) {
    let (servers, address, folder) = (Servers::start(lab), lab.v4(100), lab.boxes().folder(1));
    let haproxy = format!("listen db\n bind *:{PORT}\n server a {} check\n", servers.tcp.address());
    let keepalived = format!(
        "vrrp_instance main {{\ninterface eth0\nvirtual_router_id 7\nvirtual_ipaddress {{\n{address}\n}}\n}}\n"
    );
    for (name, text) in [("haproxy.cfg", haproxy), ("keepalived.conf", keepalived)] {
        std::fs::write(folder.join(name), text).expect("a file");
    }
    let folder = folder.display();
    let _haproxy = lab
        .boxes()
        .start(OUTSIDE, &format!("haproxy -db -f {folder}/haproxy.cfg"));
    let command = format!("keepalived -nlP -f {folder}/keepalived.conf -p {folder}/main.pid -r {folder}/vrrp.pid");
    let mut keepalived = lab.boxes().start(OUTSIDE, &command);
    let mut session = service::connect(lab, address);

    let import = format!(
        "guideway import haproxy {folder}/haproxy.cfg --keepalived {folder}/keepalived.conf --forwarding Auto >{folder}/out.yaml"
    );
    lab.must(1, &import);
    lab.guideway(1, &format!("apply -f {folder}/out.yaml"))
        .expect("valid manifests");
    wait::until("the address is reported as in use", || {
        let gateways = lab.guideway(1, "get gateways -o json")?;
        gateways.contains("another host (MAC").then_some(()).ok_or(gateways)
    });
    session.echo("still HAProxy").expect("the old pair serves");

    let mut sessions = std::thread::scope(|scope| {
        keepalived.end(Signal::TERM);
        let clients = [(); 10].map(|()| scope.spawn(|| service::connect(lab, address)));
        clients.map(|client| client.join().expect("a connection"))
    });
    lab.settled(address);
    assert!(!lab.boxes().has_address(OUTSIDE, address));
    lab.move_to(address, 3);
    lab.cut_power(3);
    (sessions.iter_mut()).for_each(|session| session.echo("after the power cut").expect("it has survived"));
    lab.power_on(3);

    assert_wildcard_binds_share_an_address(lab, &servers);
}

/// `--address` and `--pool` in place of keepalived's file.
fn assert_wildcard_binds_share_an_address(lab: &Lab, servers: &Servers) {
    let (address, file) = (lab.v4(101), lab.boxes().folder(1).join("two.cfg"));
    let ports = [PORT + 1, PORT + 2];
    let sections = ports.map(|port| format!("listen p{port}\n bind *:{port}\n server a {}\n", servers.tcp.address()));
    std::fs::write(&file, sections.concat()).expect("a file");
    let file = file.display();
    let notes = lab.must(
        1,
        &format!("guideway import haproxy {file} --address {address} --pool extra 2>&1 >{file}.yaml"),
    );
    assert!(notes.contains("with --forwarding Auto they survive"), "{notes}");
    lab.guideway(1, &format!("apply -f {file}.yaml"))
        .expect("valid manifests");
    for port in ports {
        wait::until(&format!("port {port} answers"), || {
            Session::open((address, port).into(), lab.v4(OUTSIDE)).map_err(|error| error.to_string())
        });
    }
    let wait_for_survivors = |count: &str| {
        wait::until(&format!("{count} routes survive"), || {
            let status = lab.guideway(1, "status")?;
            status
                .contains(&format!("survive the loss of a node: {count}."))
                .then_some(())
                .ok_or(status)
        });
    };
    wait_for_survivors("1 of 3");
    lab.guideway(1, "pool set extra --forwarding Auto").expect("a change");
    wait_for_survivors("3 of 3");
}
