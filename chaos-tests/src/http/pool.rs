//! Keep-alive connections, one per thread and server, because a TLS handshake costs more CPU than most requests.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use rustls::ClientConfig;

use super::{Response, Stream, connect, encode, parse, split};
use crate::credentials;

/// Far below the API's idle timeout of ten seconds, so that a request does not race with it.
const MAX_IDLE: Duration = Duration::from_secs(2);

thread_local! {
    /// By `address:port`. Per thread, because threads may be in different network namespaces.
    static IDLE: RefCell<BTreeMap<String, Idle>> = const { RefCell::new(BTreeMap::new()) };
}

struct Idle {
    stream: Box<dyn Stream>,
    credentials: Option<Arc<ClientConfig>>,
    since: Instant,
}

/// [`send`](super::send) on the thread's keep-alive connection to the server. It never retries.
///
/// Do not use it for a floating address or a host whose link goes down: the old connection would time out.
pub fn send_pooled(method: &str, url: &str, headers: &[(&str, &str)], body: &[u8]) -> io::Result<Response> {
    let authority = split(url)?.authority;
    let credentials = credentials::of(authority);
    let request = encode(method, url, headers, body)?;
    let mut stream = match IDLE.with_borrow_mut(|idle| idle.remove(authority)) {
        Some(idle) if idle.is_usable(credentials.as_ref()) => idle.stream,
        _ => connect(url)?.0,
    };
    // A server that rejects a body early responds and closes while the client still writes.
    let written = stream.write_all(&request);
    let response = read_response(&mut stream).map_err(|error| written.err().unwrap_or(error))?;
    // After an error the server may close because of an unread body.
    if (response.is_success() || body.is_empty()) && response.header("connection") != Some("close") {
        let connection = Idle {
            stream,
            credentials,
            since: Instant::now(),
        };
        IDLE.with_borrow_mut(|idle| idle.insert(authority.to_owned(), connection));
    }
    Ok(response)
}

impl Idle {
    fn is_usable(&self, credentials: Option<&Arc<ClientConfig>>) -> bool {
        // An idle connection is readable only if the server has closed it.
        let peeked = recv(self.stream.socket(), &mut [0_u8], RecvFlags::PEEK | RecvFlags::DONTWAIT);
        matches!(peeked, Err(Errno::AGAIN))
            && self.since.elapsed() < MAX_IDLE
            && self.credentials.as_ref().map(Arc::as_ptr) == credentials.map(Arc::as_ptr)
    }
}

/// On a keep-alive connection every body has a length or is chunked, so `parse` can tell when it is complete.
fn read_response(stream: &mut impl Read) -> io::Result<Response> {
    let (mut received, mut buffer) = (Vec::new(), [0; 16 * 1024]);
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the response is incomplete")),
            Ok(length) => received.extend_from_slice(&buffer[..length]),
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        }
        if let Some(response) = parse(&received) {
            return Ok(response);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::net::TcpListener;

    use super::*;
    use crate::wait;

    #[test]
    fn connection_is_reused_until_the_server_closes() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address").to_string();
        std::thread::spawn(move || {
            for (number, stream) in listener.incoming().flatten().take(2).enumerate() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                for _ in lines.filter(String::is_empty).take(2) {
                    write!(&stream, "HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}").expect("sent");
                }
            }
        });
        let get = || {
            send_pooled("GET", &format!("http://{address}/"), &[], &[])
                .expect("a response")
                .text()
        };
        assert_eq!([get(), get()], ["0", "0"]);
        wait::until("the close arrives", || {
            let is_open = IDLE.with_borrow(|idle| idle[&address].is_usable(None));
            (!is_open).then_some(()).ok_or_else(|| "it is open".to_owned())
        });
        assert_eq!(get(), "1");
    }
}
