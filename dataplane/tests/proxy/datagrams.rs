//! Headers in datagrams.

use std::sync::mpsc::Receiver;
use std::time::Duration;

use guideway_dataplane::core::proxy_protocol::{Parsed, Transport, parse, tlv};
use guideway_plan::plan::{ClientSettings, ProxyOut, ProxyVersion};

use super::fixture::{V2, outgoing};
use crate::bed::datagrams::{Server, UdpPort, client};
use crate::bed::{DRIVERS, TestBed, config, eventually, plans};

#[test]
fn header_precedes_first_or_every_datagram() {
    for driver in DRIVERS {
        for (each_datagram, version) in [
            (false, ProxyVersion::V2),
            (true, ProxyVersion::V2),
            (true, ProxyVersion::V1),
        ] {
            let (server, heard) = Server::silent();
            let udp_port = UdpPort::reserve();
            let out = ProxyOut {
                each_datagram,
                version,
                ..V2
            };
            let shares = [server.share()];
            let listener = plans::listener_with(
                udp_port.key(),
                Some(&shares),
                &ClientSettings::default(),
                &outgoing(out),
            );
            let bed = TestBed::start(config(driver));
            bed.activate(plans::plan(1, &[listener]));
            bed.wait_bound();
            eventually("twenty datagrams that all come through", || {
                expect_headers(&udp_port, &heard, out).ok_or("one got lost")
            });
        }
    }
}

/// Sends datagrams on a new flow and checks their headers; `None` if one is lost, which UDP allows.
fn expect_headers(udp_port: &UdpPort, heard: &Receiver<Vec<u8>>, out: ProxyOut) -> Option<()> {
    while heard.try_recv().is_ok() {}
    let client = client();
    for number in 0..20 {
        let payload = format!("datagram {number}");
        client.send_to(payload.as_bytes(), udp_port.address()).expect("sent");
        let datagram = heard.recv_timeout(Duration::from_secs(5)).ok()?;
        let headed = out.version == ProxyVersion::V2 && (out.each_datagram || number == 0);
        if !headed {
            assert_eq!(datagram, payload.as_bytes());
            continue;
        }
        match parse(&datagram, Transport::Datagram, 4096) {
            Ok(Parsed::Whole(header, length)) => {
                let said = header.addresses.expect("addresses");
                assert_eq!(Some(said.source()), client.local_addr().ok());
                assert_eq!(said.destination(), udp_port.address());
                assert!(header.tlvs.text(tlv::UNIQUE_ID).is_some_and(|id| id.contains("-u")));
                assert_eq!(&datagram[length..], payload.as_bytes());
            }
            other => panic!("{other:?}"),
        }
    }
    Some(())
}
