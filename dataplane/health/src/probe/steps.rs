//! Sequences of connect, send and expect steps, with the semantics of HAProxy's `tcp-check`.

use std::net::SocketAddr;

use guideway_plan::health::{Expectation, Step, TlsProbe, Trust};

use super::send_expect::read_more;
use super::{Context, Failure, Stream, tls, write};

/// Runs the steps of each connection in turn.
pub(super) async fn run(cx: Context<'_>, steps: &[Step]) -> Result<(), Failure> {
    let mut expects = 0;
    for connection in steps.chunk_by(|_, next| !matches!(next, Step::Connect { .. })) {
        let [Step::Connect { port, tls }, steps @ ..] = connection else {
            continue;
        };
        let target = SocketAddr::new(cx.target.ip(), port.unwrap_or(cx.target.port()));
        let cx = Context { target, ..cx };
        let mut stream = connect(cx, *tls, matches!(steps.first(), Some(Step::Expect(_)))).await?;
        let (mut unsent, mut received) = (Vec::new(), Vec::new());
        for step in steps {
            match step {
                Step::Connect { .. } => {}
                Step::Send(data) => {
                    unsent.extend(cx.credentials.bytes(data));
                    received.clear();
                }
                Step::Expect(expectation) => {
                    expects += 1;
                    write(&mut *stream, target, &std::mem::take(&mut unsent)).await?;
                    let met = expect(&mut *stream, target, expectation, &mut received).await;
                    met.map_err(|source| Failure::Step {
                        number: expects,
                        source: Box::new(source),
                    })?;
                }
            }
        }
        write(&mut *stream, target, &unsent).await?;
    }
    Ok(())
}

async fn connect(cx: Context<'_>, uses_tls: bool, server_sends_first: bool) -> Result<Box<dyn Stream>, Failure> {
    if !uses_tls {
        return Ok(Box::new(cx.connect(server_sends_first).await?));
    }
    let unverified = TlsProbe {
        server_name: None,
        trust: Trust::Anyone,
    };
    let settings = cx.check.options.tls.as_deref().unwrap_or(&unverified);
    Ok(Box::new(tls::connect(cx, settings).await?))
}

async fn expect(
    stream: &mut dyn Stream,
    target: SocketAddr,
    expectation: &Expectation,
    received: &mut Vec<u8>,
) -> Result<(), Failure> {
    if received.is_empty() {
        read_more(stream, target, received).await?;
    }
    loop {
        match (expectation.pattern.is_in(received), expectation.invert) {
            (true, false) | (false, true) => return Ok(()),
            (true, true) => return Err(Failure::Forbidden { target }),
            (false, false) => read_more(stream, target, received).await?,
        }
    }
}
