//! The checkers of real servers. keepalived has any number per server; a Backend has one, with a destination per endpoint.

use std::net::IpAddr;

use guideway_resources::resource::{
    ActiveHealthCheck, ActiveHealthCheckType, DnsActiveHealthCheck, EndpointHealthCheck, GatewayDuration, HealthCheck,
    HealthCheckMatch, HttpActiveHealthCheck, InitialHealthState, SessionsOnDown, TlsActiveHealthCheck,
};

use super::syntax::{self, is_on};
use crate::probe;
use crate::report::{Problem, Report};
use crate::service::{Backend, Port};
use crate::tree::Node;
use crate::units::{self, HOUR_MS};

const TRANSLATED: &str = "alpha connect_ip connect_port connect_timeout delay_before_retry delay_loop enable_sni helo_name name \
                          nb_get_retry retry type url virtualhost";
const DROPPED: &str =
    "bind_if bind_port bindto fast_recovery fwmark http_protocol log_all_failures tls_compliant warmup";

/// A checker, its real server and its virtual server: the innermost setting applies.
struct Scope<'a>([&'a Node; 3]);

/// Sets the check of a backend whose endpoints are the real servers in order. `sockets` are the virtual server's.
pub(super) fn apply(
    report: &Report<'_>,
    root: &Node,
    server: &Node,
    backend: &mut Backend,
    sockets: &[(IpAddr, u16)],
) -> Result<(), Problem> {
    let mut shared: Option<HealthCheck> = None;
    let reals = server.all("real_server");
    for (index, endpoint) in backend.endpoints.iter_mut().enumerate() {
        let checkers = reals
            .get(index)
            .map(|real| real.all("DNS_CHECK HTTP_GET SMTP_CHECK SSL_GET TCP_CHECK"));
        let (real, checker) = match checkers.unwrap_or_default()[..] {
            [] => {
                endpoint.check.disabled = true;
                continue;
            }
            [checker] => (reals[index], checker),
            [_, second, ..] => return Err(Problem::unsupported(second.line, "a second checker of one server")),
        };
        syntax::check_keywords(report, checker, TRANSLATED, DROPPED)?;
        if let Some(ignored) = checker
            .last("nb_get_retry")
            .filter(|_| !checker.name().ends_with("_GET"))
        {
            report.warn(
                ignored.line,
                "keepalived ignores `nb_get_retry` here, and so does the import; `retry` sets the retries",
            );
        }
        if let Some(ssl) = root
            .last("SSL")
            .filter(|ssl| checker.name() == "SSL_GET" && ssl.last("certificate").is_some())
        {
            return Err(Problem::unsupported(ssl.line, "the client certificate of `SSL_GET`"));
        }
        let mut check = Scope([checker, real, server]).check()?;
        if let Some(own) = digest(&mut check)
            && let Some(first) = shared.as_mut().and_then(digest)
            && own != first
        {
            endpoint.check.expected_md5 = Some(std::mem::replace(own, first.clone()));
        }
        if *shared.get_or_insert_with(|| check.clone()) != check {
            return Err(Problem::new(
                checker.line,
                "this checker differs from the first in more than its address and digest; make them equal",
            ));
        }
        let port = checker
            .last("connect_port")
            .map(Node::value)
            .or(real.args().get(1).copied())
            .filter(|port| *port != "0");
        if let Some(port) = port.map(|port| units::port(checker.line, port)).transpose()? {
            let is_own = endpoint.port == Port::Fixed(port)
                || (endpoint.port == Port::Offset(0) && sockets.iter().all(|socket| socket.1 == port));
            if !is_own {
                endpoint.check.port = Some(port);
            }
        }
        if let Some(address) = checker
            .last("connect_ip")
            .filter(|address| address.value() != endpoint.host)
        {
            endpoint.check.ip = Some(units::address(address.line, address.value())?);
        }
    }
    match shared {
        Some(check) => backend.set_check(check),
        None => backend
            .endpoints
            .iter_mut()
            .for_each(|endpoint| endpoint.check = EndpointHealthCheck::default()),
    }
    Ok(())
}

fn digest(check: &mut HealthCheck) -> Option<&mut String> {
    check.active.as_mut()?.http.as_mut()?.expected_md5.as_mut()
}

impl Scope<'_> {
    fn get(&self, names: &str) -> Option<&Node> {
        self.0.iter().find_map(|block| block.last(names))
    }

    fn duration(&self, name: &str, default_ms: u64) -> Result<GatewayDuration, Problem> {
        let ms = self.get(name).map(syntax::time_ms).transpose()?;
        Ok(units::duration(ms.unwrap_or(default_ms).clamp(20, HOUR_MS)))
    }

    /// `spec.healthCheck`, with the defaults of keepalived.conf(5).
    fn check(&self) -> Result<HealthCheck, Problem> {
        let checker = self.0[0];
        let interval_ms = self.get("delay_loop").map_or(Ok(60_000), syntax::time_ms)?;
        let (mut active, retries, retry_ms) = match checker.name() {
            "TCP_CHECK" => (probe::of_type(ActiveHealthCheckType::TCP), 1, 1000),
            "SMTP_CHECK" => {
                let hello = format!(
                    "HELO {}",
                    checker
                        .last("helo_name")
                        .map_or("smtpchecker.keepalived.org", Node::value)
                );
                (probe::of_steps(probe::smtp_steps(&hello)), 1, 1000)
            }
            "DNS_CHECK" => {
                if let Some(record) = checker
                    .last("type")
                    .filter(|record| !record.value().eq_ignore_ascii_case("SOA"))
                {
                    return Err(Problem::unsupported(
                        record.line,
                        "a DNS check of another type than SOA",
                    ));
                }
                let mut active = probe::of_type(ActiveHealthCheckType::DNS);
                if let Some(name) = checker.last("name").filter(|name| name.value() != ".") {
                    let name = Some(name.value().trim_end_matches('.').to_owned());
                    active.dns = Some(DnsActiveHealthCheck { name });
                }
                (active, 3, interval_ms)
            }
            _ => (self.http()?, 1, 3000),
        };
        let retries = self
            .get(if checker.name().ends_with("_GET") {
                "retry nb_get_retry"
            } else {
                "retry"
            })
            .map_or(Ok(retries), |retry| units::number(retry.line, retry.value()))?;
        active.interval = Some(self.duration("delay_loop", 60_000)?);
        active.retry_interval = Some(self.duration("delay_before_retry", retry_ms)?);
        active.timeout = Some(self.duration("connect_timeout", 5000)?);
        active.unhealthy_threshold = Some(retries.saturating_add(1));
        active.healthy_threshold = Some(1);
        if is_on(self.get("alpha")) {
            active.initial_state = InitialHealthState::Down;
        }
        let mut check = HealthCheck {
            active: Some(active),
            panic_threshold: Some(0),
            ..HealthCheck::default()
        };
        // Otherwise keepalived removes a failed server from IPVS, which then drops the packets of its connections.
        if !is_on(self.get("inhibit_on_failure")) {
            check.sessions_on_down = SessionsOnDown::Close;
        }
        Ok(check)
    }

    fn http(&self) -> Result<ActiveHealthCheck, Problem> {
        let checker = self.0[0];
        let [url] = checker.all("url")[..] else {
            return Err(Problem::unsupported(
                checker.line,
                "a checker without exactly one `url`",
            ));
        };
        let mut http = HttpActiveHealthCheck {
            path: Some(url.last("path").map_or("/", Node::value).to_owned()),
            ..HttpActiveHealthCheck::default()
        };
        for setting in &url.children {
            match setting.name() {
                "path" | "status_code" | "virtualhost" | "regex_no_match" => {}
                "regex" => {
                    http.expect = vec![HealthCheckMatch {
                        invert: url.last("regex_no_match").is_some(),
                        ..probe::regex(setting.value())
                    }];
                }
                "digest" => http.expected_md5 = Some(setting.value().to_owned()),
                other => return Err(Problem::unsupported(setting.line, &format!("`{other}`"))),
            }
        }
        let ranges = probe::status_ranges(url.all("status_code").into_iter().flat_map(Node::args));
        let ranges = ranges
            .map(|ranges| {
                if ranges.is_empty() {
                    Vec::from_iter(std::iter::once(200..=299))
                } else {
                    ranges
                }
            })
            .unwrap_or_default();
        if !probe::set_statuses(&mut http, |status| ranges.iter().any(|range| range.contains(&status))) {
            return Err(Problem::new(
                url.line,
                "`status_code` needs statuses or ranges from 100 to 599",
            ));
        }
        let host = url.last("virtualhost").or(self.get("virtualhost"));
        http.hostname = host.map(|host| host.value().to_owned());
        let mut active = probe::of_type(ActiveHealthCheckType::HTTP);
        if checker.name() == "SSL_GET" {
            let mut tls = TlsActiveHealthCheck::default();
            if is_on(checker.last("enable_sni")) {
                tls.hostname.clone_from(&http.hostname);
            }
            active.tls = Some(tls);
        }
        active.http = Some(http);
        Ok(active)
    }
}
