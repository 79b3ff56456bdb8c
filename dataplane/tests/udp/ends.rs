//! How flows end.

use std::time::Duration;

use guideway_plan::plan::UdpSettings;

use crate::bed::datagrams::{Server, UdpPort, bed, client, mirror};
use crate::bed::{DRIVERS, TIMEOUT, config, eventually};

#[test]
fn idle_flow_closes_and_reopens() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let settings = UdpSettings {
            idle_timeout: Some(Duration::from_millis(100)),
            ..UdpSettings::default()
        };
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &[server.share()], &settings);
        let client = client();
        let first = mirror(&client, udp_port.address());
        bed.wait_sessions(0);
        let second = mirror(&client, udp_port.address());
        assert_eq!(first.endpoint, second.endpoint);
        bed.wait_sessions(0);
    }
}

#[test]
fn node_idle_timeout_is_default() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let mut config = config(driver);
        config.udp_idle_timeout = Duration::from_millis(100);
        let bed = bed(config, &udp_port, &[server.share()], &UdpSettings::default());
        mirror(&client(), udp_port.address());
        bed.wait_sessions(0);
    }
}

#[test]
fn datagrams_of_either_side_keep_a_flow_alive() {
    for driver in DRIVERS {
        let idle = Duration::from_millis(500);
        let server = Server::serve(|socket, bytes, from| {
            // One request triggers replies for three idle timeouts.
            if bytes == b"talk" {
                socket
                    .set_read_timeout(Some(Duration::from_millis(20)))
                    .expect("timeout");
                let start = std::time::Instant::now();
                while start.elapsed() < Duration::from_millis(1500) {
                    socket.send_to(b"answer", from).expect("answer");
                    // The receive times out, which paces the replies.
                    assert!(socket.recv_from(&mut [0; 9]).is_err());
                }
                socket.set_read_timeout(None).expect("timeout");
                socket.send_to(b"end", from).expect("answer");
            }
        });
        let settings = UdpSettings {
            idle_timeout: Some(idle),
            ..UdpSettings::default()
        };
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &[server.share()], &settings);
        let client = client();
        client.send_to(b"talk", udp_port.address()).expect("send");
        let mut answer = [0; 9];
        loop {
            let length = client.recv(&mut answer).expect("an answer in time");
            assert_eq!(bed.plane.stats().flows, 1);
            if &answer[..length] == b"end" {
                break;
            }
        }
        bed.wait_sessions(0);
    }
}

#[test]
fn flow_ends_with_its_last_expected_reply() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let settings = UdpSettings {
            expected_replies: Some(1),
            ..UdpSettings::default()
        };
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &[server.share()], &settings);
        let client = client();
        for _ in 0..5 {
            mirror(&client, udp_port.address());
            bed.wait_sessions(0);
        }
    }
}

#[test]
fn concurrent_requests_get_both_replies() {
    for driver in DRIVERS {
        // Answers when it has both, as a resolver may that is asked for A and AAAA.
        let mut first = None;
        let server = Server::serve(move |socket, bytes, from| match first.take() {
            None => first = Some(bytes.to_vec()),
            Some(first) => {
                socket.send_to(&first, from).expect("answer");
                socket.send_to(bytes, from).expect("answer");
            }
        });
        let settings = UdpSettings {
            expected_replies: Some(1),
            ..UdpSettings::default()
        };
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &[server.share()], &settings);
        let client = client();
        for request in [b"A", b"B"] {
            client.send_to(request, udp_port.address()).expect("send");
        }
        for expected in [b"A", b"B"] {
            let mut answer = [0; 9];
            assert_eq!(client.recv(&mut answer).expect("an answer in time"), 1);
            assert_eq!(&answer[..1], expected);
        }
        bed.wait_sessions(0);
    }
}

#[test]
fn one_way_flow_delivers_and_expires() {
    for driver in DRIVERS {
        let (server, received) = Server::silent();
        let settings = UdpSettings {
            one_way: true,
            idle_timeout: Some(Duration::from_millis(200)),
            ..UdpSettings::default()
        };
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &[server.share()], &settings);
        let client = client();
        for number in 0..200u8 {
            client.send_to(&[number], udp_port.address()).expect("send");
        }
        for number in 0..200u8 {
            assert_eq!(received.recv_timeout(TIMEOUT).expect("datagram"), [number]);
        }
        bed.wait_sessions(0);
    }
}

#[test]
fn shutdown_drains_flows_and_opens_none() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &[server.share()], &UdpSettings::default());
        let clients = [client(), client(), client()];
        for client in &clients {
            mirror(client, udp_port.address());
        }
        let report = bed.plane.shutdown(Duration::from_millis(300));
        assert_eq!((report.ended, report.closed), (0, 3));
        eventually("the port to be free", || {
            std::net::UdpSocket::bind(udp_port.address()).map(drop)
        });
    }
}
