//! The checks whose protocols have no answer that means only "full": HTTP, gRPC, DNS and NTP.

use guideway_chaos_tests::named::{Named, UNLOADED_ZONE, ZONE};
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::{Cluster, program};
use rustix::process::Signal;
use serde_json::json;

use super::{Check, free_address};

/// Serves the health checking protocol on an address. The service's name is the state, and the limit is that of concurrent calls.
const GRPC_SERVER: &str = r#"
import concurrent.futures, grpc, sys
def check(request, context):
    if request.endswith(b"private"):
        context.abort(grpc.StatusCode.UNAUTHENTICATED, "no token")
    return b"\x08\x02" if request.endswith(b"starting") else b"\x08\x01"
health = grpc.method_handlers_generic_handler("grpc.health.v1.Health", {"Check": grpc.unary_unary_rpc_method_handler(check)})
server = grpc.server(concurrent.futures.ThreadPoolExecutor(), [health], maximum_concurrent_rpcs=int(sys.argv[2]))
server.add_insecure_port(sys.argv[1])
server.start()
server.wait_for_termination()
"#;

#[test]
fn nginx() {
    let cluster = Cluster::start_single();
    let address = free_address(&cluster, 0);
    let locations = "location / { empty_gif; } \
                     location /limited { limit_req zone=one_per_minute; empty_gif; } \
                     location /private { auth_basic private; auth_basic_user_file /dev/null; empty_gif; }";
    let mut server = Nginx::serving(address, "", locations);
    let of_path = |name, path| Check::start(&cluster, name, address, json!({"type": "HTTP", "http": {"path": path}}));
    let check = of_path("web", "/");
    check.passes();
    assert_eq!(check.shown_type(), "HTTP");
    of_path("limited", "/limited").fails("status 503");
    of_path("private", "/private").fails("status 401");
    server.end(Signal::QUIT);
    check.fails("refused");
}

#[test]
fn grpc() {
    let cluster = Cluster::start_single();
    let [address, full] = [0, 1].map(|number| free_address(&cluster, number));
    let [mut server, _full] = [(address, "100"), (full, "0")]
        .map(|(address, limit)| Process::start("/usr/bin/python3", ["-c", GRPC_SERVER, &address.to_string(), limit]));
    let of_service = |name, address| {
        Check::start(
            &cluster,
            name,
            address,
            json!({"type": "GRPC", "grpc": {"service": name}}),
        )
    };
    let check = of_service("ready", address);
    check.passes();
    of_service("full", full).fails("returned an error");
    of_service("starting", address).fails("NOT_SERVING");
    of_service("private", address).fails("returned an error");
    server.end(Signal::TERM);
    check.fails("refused");
}

#[test]
fn bind() {
    let cluster = Cluster::start_single();
    let mut server = Named::start("checked");
    let address = server.address();
    let of_zone = |name, zone| Check::start(&cluster, name, address, json!({"type": "DNS", "dns": {"name": zone}}));
    let check = of_zone("names", ZONE);
    check.passes();
    of_zone("unloaded", UNLOADED_ZONE).fails("RCODE 2");
    of_zone("foreign", "foreign.test").fails("RCODE 5");
    server.end(Signal::TERM);
    check.fails("refused");
}

#[test]
fn chrony() {
    let cluster = Cluster::start_single();
    let start = |number, name, directives: &[&str]| {
        let address = free_address(&cluster, number);
        let place = [
            format!("bindaddress {}", address.ip()),
            format!("port {}", address.port()),
            format!("pidfile {}/{name}.pid", cluster.directory().display()),
        ];
        // It leaves the machine's clock alone, and takes no commands.
        let mut arguments = vec!["-x", "-d", "-4", "-u", "root", "cmdport 0", "bindcmdaddress /"];
        arguments.extend(place.iter().map(String::as_str));
        arguments.extend(directives);
        let server = Process::start(program::find("chronyd"), arguments);
        (server, Check::start(&cluster, name, address, json!({"type": "NTP"})))
    };
    let (mut server, ready) = start(0, "ready", &["allow", "local"]);
    let (_starting, starting) = start(1, "starting", &["allow"]);
    let (_limited, limited) = start(
        2,
        "limited",
        &["allow", "local", "ratelimit interval 12 burst 1 leak 4"],
    );
    let (_denying, denying) = start(3, "denying", &["allow 192.0.2.0/24", "local"]);
    ready.passes();
    starting.fails("not synchronized");
    limited.fails("timeout");
    denying.fails("timeout");
    server.end(Signal::TERM);
    ready.fails("refused");
}
