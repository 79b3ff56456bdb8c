use super::*;

const HELLO: [u8; 6] = [22, 3, 1, 2, 0, 1];
const SERVER_HELLO: [u8; 6] = [22, 3, 3, 0, 80, 2];

fn alert(description: u8) -> [u8; 7] {
    [21, 3, 3, 0, 2, 2, description]
}

/// A finished session with the given client and endpoint writes.
fn course(client: &[&[u8]], endpoint: &[&[u8]], reason: CloseReason) -> Course {
    let mut marks = TrafficFlags::CONNECTED;
    let mut bytes = [0; 2];
    for (side, pieces) in [(Side::Client, client), (Side::Endpoint, endpoint)] {
        for piece in pieces {
            marks.inspect(side, bytes[side.index()] == 0, piece);
            bytes[side.index()] += piece.len() as u64;
        }
    }
    Course {
        reason: Some(reason),
        marks,
        bytes,
        asked: WAITED,
        silence: Duration::ZERO,
    }
}

fn cause(client: &[&[u8]], endpoint: &[&[u8]], reason: CloseReason) -> Option<Cause> {
    of_course(&course(client, endpoint, reason))
}

#[test]
fn healthy_sessions_have_no_cause() {
    let (get, ok): (&[u8], &[u8]) = (b"GET /", b"200 OK");
    for reason in [
        CloseReason::ClientFin,
        CloseReason::BackendFin,
        CloseReason::ClientRst,
        CloseReason::Drained,
    ] {
        assert_eq!(cause(&[get], &[ok], reason), None);
        assert_eq!(cause(&[&HELLO], &[&SERVER_HELLO, ok], reason), None);
        // close_notify.
        assert_eq!(cause(&[&HELLO], &[&SERVER_HELLO, &alert(0)], reason), None);
    }
    assert_eq!(cause(&[], &[], CloseReason::ClientFin), None);
    assert_eq!(cause(&[], &[b"220 ready"], CloseReason::ClientFin), None);
}

#[test]
fn tls_mismatches_are_classified() {
    let tls = Some(Cause::TlsToPlaintextEndpoint);
    assert_eq!(cause(&[&HELLO], &[b"HTTP/1.1 400"], CloseReason::BackendFin), tls);
    // Without a response, the endpoint's protocol is unknown.
    let hangs_up = Some(Cause::EndpointHangsUp);
    assert_eq!(cause(&[&HELLO], &[], CloseReason::BackendRst), hangs_up);
    let plain = Some(Cause::PlaintextToTlsEndpoint);
    assert_eq!(cause(&[b"GET /"], &[&alert(10)], CloseReason::BackendFin), plain);
    let refused = Some(Cause::EndpointRefusesHello);
    assert_eq!(cause(&[&HELLO], &[&alert(112)], CloseReason::BackendFin), refused);
    let certificate = Some(Cause::ClientCertificateRequired);
    for description in CERTIFICATE_ALERTS {
        let end = alert(description);
        assert_eq!(
            cause(&[&HELLO, b"..."], &[&SERVER_HELLO, &end], CloseReason::BackendFin),
            certificate
        );
    }
}

#[test]
fn silent_endpoint_needs_minimum_wait() {
    let silent = Some(Cause::EndpointSilent);
    for first in [b"PING".as_slice(), HELLO.as_slice()] {
        assert_eq!(cause(&[first], &[], CloseReason::ClientFin), silent);
    }
    assert_eq!(cause(&[b"PING"], &[], CloseReason::FirstByteTimeout), silent);
    assert_eq!(
        cause(&[b"PING"], &[], CloseReason::BackendFin),
        Some(Cause::EndpointHangsUp)
    );
    assert_eq!(cause(&[], &[], CloseReason::BackendRst), Some(Cause::EndpointHangsUp));
    let hasty = Course {
        asked: WAITED - Duration::from_micros(1),
        ..course(&[b"PING"], &[], CloseReason::ClientRst)
    };
    assert_eq!(of_course(&hasty), None);
    let one_way = Course {
        bytes: [UNANSWERED_BYTES, 0],
        ..hasty
    };
    assert_eq!(
        of_course(&Course {
            asked: WAITED,
            ..one_way
        }),
        None
    );
    let mut living = course(&[b"PING"], &[], CloseReason::ClientFin);
    living.reason = None;
    assert_eq!(of_course(&living), silent);
    living.marks.set(TrafficFlags::COUNTED);
    assert_eq!(of_course(&living), None, "a session counts once");
}

#[test]
fn idle_close_counts_only_with_loss() {
    let idle = |reason, too_late, silence| {
        let mut ended = course(&[b"GET /"], &[b"200 OK"], reason);
        if too_late {
            ended.marks.set(TrafficFlags::TOO_LATE);
        }
        of_course(&Course { silence, ..ended })
    };
    for (reason, too_late) in [(CloseReason::BackendFin, true), (CloseReason::BackendRst, false)] {
        assert_eq!(idle(reason, too_late, SILENCE), Some(Cause::EndpointClosesIdle));
        assert_eq!(idle(reason, too_late, SILENCE - Duration::from_micros(1)), None);
    }
    // A normal end of HTTP keep-alive.
    assert_eq!(idle(CloseReason::BackendFin, false, SILENCE), None);
    assert_eq!(idle(CloseReason::ClientFin, false, SILENCE), None);
}

#[test]
fn connect_failures_map_to_causes() {
    assert_eq!(of_failure(ConnectFailure::NoLocalPort), Some(Cause::NoLocalPort));
    assert_eq!(of_failure(ConnectFailure::Refused), Some(Cause::ConnectRefused));
    assert_eq!(
        of_failure(ConnectFailure::Full),
        None,
        "counted by close reason instead"
    );
}

#[test]
fn close_reasons_map_to_causes() {
    let refused = |reason| {
        of_course(&Course {
            marks: TrafficFlags::HELLO,
            ..course(&[&HELLO], &[], reason)
        })
    };
    assert_eq!(refused(CloseReason::NoSni), Some(Cause::NoServerName));
    assert_eq!(refused(CloseReason::NoSniMatch), Some(Cause::UnknownServerName));
    assert_eq!(refused(CloseReason::NoEndpoint), Some(Cause::NoEndpoints));
    assert_eq!(refused(CloseReason::BadHello), Some(Cause::PlaintextToTlsListener));
    assert_eq!(refused(CloseReason::TlsTooOld), Some(Cause::TlsTooOld));
    assert_eq!(refused(CloseReason::AclDenied), Some(Cause::ClientsDenied));
    assert_eq!(refused(CloseReason::ConnectionLimit), Some(Cause::SessionLimit));
    assert_eq!(refused(CloseReason::RateLimited), Some(Cause::RateLimited));
    assert_eq!(refused(CloseReason::EndpointLimit), Some(Cause::EndpointLimit));
    let certificate = refused(CloseReason::NoClientCertificate);
    assert_eq!(certificate, Some(Cause::NoClientCertificate));
    let certificate = refused(CloseReason::BadClientCertificate);
    assert_eq!(certificate, Some(Cause::BadClientCertificate));
    assert_eq!(refused(CloseReason::ClientRst), None);
    assert_eq!(refused(CloseReason::ConnectFailed), None, "its attempts are counted");
}

#[test]
fn proxy_header_causes_take_precedence() {
    let mut rejected = course(&[&HELLO], &[], CloseReason::BackendRst);
    rejected.marks.set(TrafficFlags::HEADER_REFUSED);
    assert_eq!(of_course(&rejected), Some(Cause::EndpointRefusesProxyHeader));
    for (reason, cause) in [
        (CloseReason::ProxyTlsInstead, Cause::TlsInsteadOfProxyHeader),
        (CloseReason::ProxyMissing, Cause::NoProxyHeader),
        (CloseReason::ProxyTimeout, Cause::NoProxyHeader),
        (CloseReason::BadProxyHeader, Cause::BadProxyHeader),
        (CloseReason::ProxyUntrusted, Cause::UntrustedProxy),
    ] {
        assert_eq!(self::cause(&[], &[], reason), Some(cause));
    }
}
