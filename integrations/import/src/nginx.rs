//! The `stream` servers of an nginx configuration.

mod access;
mod arguments;
mod map;
mod server;
mod syntax;
mod tls;
mod upstream;

use std::collections::BTreeSet;

use guideway_resources::resource::GatewayDuration;

use crate::report::{Problem, Report, Source, is_one_of};
use crate::service::Config;
use crate::tree::{self, Node};

/// Directives of `stream` and `server` that are translated, or only define something for other directives.
const TRANSLATED: &str = "allow deny geo limit_conn limit_conn_dry_run limit_conn_zone listen map preread_timeout proxy_bind \
                          proxy_connect_timeout proxy_download_rate proxy_half_close proxy_next_upstream proxy_next_upstream_timeout \
                          proxy_next_upstream_tries proxy_pass proxy_protocol proxy_requests proxy_responses \
                          proxy_socket_keepalive proxy_ssl proxy_ssl_certificate proxy_ssl_certificate_key proxy_ssl_ciphers \
                          proxy_ssl_crl proxy_ssl_name proxy_ssl_protocols proxy_ssl_server_name proxy_ssl_trusted_certificate \
                          proxy_ssl_verify proxy_ssl_verify_depth proxy_timeout proxy_upload_rate resolver server \
                          set_real_ip_from split_clients ssl_alpn ssl_certificate ssl_certificate_key ssl_ciphers \
                          ssl_client_certificate ssl_crl ssl_ecdh_curve ssl_handshake_timeout ssl_preread \
                          ssl_protocols ssl_verify_client ssl_verify_depth upstream";
/// Logging and tuning, which no client or server can notice.
const DROPPED: &str = "accounting accounting_id accounting_interval accounting_log accounting_perturb \
                       access_log error_log limit_conn_log_level log_format map_hash_bucket_size map_hash_max_size \
                       open_log_file_cache preread_buffer_size proxy_buffer_size proxy_protocol_timeout \
                       proxy_ssl_session_reuse resolver_timeout ssl_dhparam ssl_prefer_server_ciphers ssl_session_cache \
                       ssl_session_ticket_key ssl_session_tickets ssl_session_timeout status_zone tcp_nodelay \
                       variables_hash_bucket_size variables_hash_max_size";
/// The directives that a block may have several times.
const REPEATABLE: &str = "access_log allow deny error_log geo limit_conn limit_conn_zone listen log_format map server \
                          set_real_ip_from split_clients ssl_certificate ssl_certificate_key ssl_session_ticket_key upstream";
/// The directives beside `stream`.
const MAIN: &str = "daemon debug_points env error_log events http load_module lock_file mail master_process pcre_jit pid \
                    ssl_engine stream thread_pool timer_resolution user worker_cpu_affinity worker_priority worker_processes \
                    worker_rlimit_core worker_rlimit_nofile worker_shutdown_timeout working_directory";

/// A `server` block, and the `stream` block that it inherits from.
struct Scope<'a> {
    report: &'a Report<'a>,
    stream: &'a Node,
    server: &'a Node,
    /// `worker_processes`, unless it is in another file.
    workers: Option<u32>,
}

pub(crate) fn translate(report: &Report<'_>, source: &Source, config: &mut Config) -> Result<(), Problem> {
    let mut root = syntax::parse(source)?;
    tree::expand(report, &mut root, syntax::parse, "http mail", 0)?;
    for block in root.all("http mail") {
        let message = format!(
            "the `{}` block is not translated: only `stream` is, so nginx must keep serving it",
            block.name()
        );
        report.warn(block.line, message);
    }
    arguments::check(&root)?;
    let mut streams = root.all("stream");
    let workers = match root.last("worker_processes").map_or("1", Node::value) {
        "auto" => report.host.cpus(),
        number => number.parse().ok(),
    };
    let workers = workers.filter(|workers| *workers > 0 && !streams.is_empty());
    // A file that is meant to be included by a `stream` block.
    if streams.is_empty()
        && root
            .all("server")
            .iter()
            .any(|server| server.last("proxy_pass").is_some())
    {
        streams.push(&root);
    } else if let Some(unknown) = root
        .children
        .iter()
        .find(|child| !streams.is_empty() && !is_one_of(child.name(), MAIN))
    {
        return Err(Problem::new(
            unknown.line,
            format!("`{}` is unknown or not allowed outside `stream`", unknown.name()),
        ));
    }
    for stream in streams {
        let has_servers = stream.last("server").is_some();
        let inherited = has_servers.then(|| check_block(report, stream)).and_then(Result::err);
        for server in stream.all("server") {
            let title = format!("server {}", server.last("listen").map_or("without listen", Node::value));
            let scope = Scope {
                report,
                stream,
                server,
                workers,
            };
            let translated = report.attempt(|| {
                let (known, service) = (check_block(report, server), server::translate(&scope, &title));
                let problems = [inherited.clone(), known.err(), service.as_ref().err().cloned()];
                report.first_of(problems.into_iter().flatten())?;
                service
            });
            match translated {
                Ok(service) => config.services.push(service),
                Err(problem) => report.leave_out(&title, &problem),
            }
        }
    }
    Ok(())
}

/// Fails for what nginx rejects too: an unknown or repeated directive.
fn check_block(report: &Report<'_>, block: &Node) -> Result<(), Problem> {
    block.check_children(report, TRANSLATED, DROPPED)?;
    let mut seen = BTreeSet::new();
    for child in &block.children {
        let name = child.name();
        let repeats = if name == "upstream" {
            Some(child.value())
        } else {
            (!is_one_of(name, REPEATABLE)).then_some("")
        };
        if repeats.is_some_and(|value| !seen.insert((name, value))) {
            return Err(Problem::new(
                child.line,
                format!("this `{name}` is a duplicate; remove one"),
            ));
        }
    }
    Ok(())
}

impl<'a> Scope<'a> {
    /// The server's directives with these names. It inherits them only if it has none.
    fn all(&self, names: &str) -> Vec<&'a Node> {
        let own = self.server.all(names);
        if own.is_empty() { self.stream.all(names) } else { own }
    }

    fn last(&self, name: &str) -> Option<&'a Node> {
        self.all(name).pop()
    }

    fn is_on(&self, name: &str) -> bool {
        self.last(name)
            .is_some_and(|flag| flag.value().eq_ignore_ascii_case("on"))
    }

    /// The time that a directive sets, as a duration of at most `max_ms`.
    fn duration(&self, name: &str, default: &str, max_ms: u64) -> Result<GatewayDuration, Problem> {
        let (line, text) = self
            .last(name)
            .map_or((self.server.line, default), |found| (found.line, found.value()));
        let ms = syntax::time_ms(line, text)?;
        let bounded = crate::units::duration(ms.clamp(1, max_ms));
        if !(1..=max_ms).contains(&ms) {
            self.report
                .warn(line, format!("{text} is out of range; {bounded} is used"));
        }
        Ok(bounded)
    }
}

/// Whether a parameter such as `backlog=64` has one of these names.
fn is_parameter(word: &str, names: &str) -> bool {
    is_one_of(word.split('=').next().unwrap_or(word), names)
}
