//! The number of arguments that nginx allows each directive. A directive without its semicolon gets the next one as arguments.

use super::{DROPPED, TRANSLATED};
use crate::report::{Problem, is_one_of};
use crate::tree::Node;

const ANY: usize = usize::MAX;

/// The fewest and the most arguments, and the directives.
const COUNTS: [(usize, usize, &str); 7] = [
    (0, 0, "events least_conn stream"),
    (0, 2, "random"),
    (
        1,
        1,
        "allow daemon deny env limit_conn_dry_run limit_conn_log_level load_module map_hash_bucket_size map_hash_max_size master_process \
         pcre_jit pid preread_buffer_size preread_timeout proxy_buffer_size proxy_connect_timeout proxy_download_rate proxy_half_close \
         proxy_next_upstream proxy_next_upstream_timeout proxy_next_upstream_tries proxy_pass proxy_protocol proxy_protocol_timeout \
         proxy_requests proxy_responses proxy_socket_keepalive proxy_ssl proxy_ssl_certificate proxy_ssl_certificate_key proxy_ssl_ciphers \
         proxy_ssl_crl proxy_ssl_name proxy_ssl_server_name proxy_ssl_session_reuse proxy_ssl_trusted_certificate proxy_ssl_verify \
         proxy_ssl_verify_depth proxy_timeout proxy_upload_rate resolver_timeout set_real_ip_from ssl_certificate ssl_certificate_key \
         ssl_ciphers ssl_client_certificate ssl_crl ssl_dhparam ssl_ecdh_curve ssl_handshake_timeout ssl_prefer_server_ciphers ssl_preread \
         ssl_session_ticket_key ssl_session_tickets ssl_session_timeout ssl_verify_client ssl_verify_depth status_zone tcp_nodelay upstream \
         variables_hash_bucket_size variables_hash_max_size worker_priority worker_processes worker_rlimit_nofile worker_shutdown_timeout",
    ),
    (1, 2, "geo hash proxy_bind ssl_session_cache user zone"),
    (2, 2, "limit_conn limit_conn_zone map split_clients"),
    (
        1,
        ANY,
        "access_log error_log listen open_log_file_cache proxy_ssl_protocols resolver ssl_alpn ssl_protocols",
    ),
    (2, ANY, "log_format"),
];

/// Checks the directives of the main context, of `stream`, and of its `server` and `upstream` blocks.
pub(super) fn check(block: &Node) -> Result<(), Problem> {
    for child in &block.children {
        let (name, arguments) = (child.name(), child.args());
        let (least, most) = match (name, block.words.first().map(String::as_str)) {
            ("server", Some("upstream")) => (1, ANY),
            ("server", _) => (0, 0),
            _ => (COUNTS.iter().find(|(.., names)| is_one_of(name, names)))
                .map_or((0, ANY), |(least, most, _)| (*least, *most)),
        };
        // A name may be a directive's, but a later parameter is not. `listen` and `log_format` have such words of their own.
        let is_directive = |word: &&&str| {
            [TRANSLATED, DROPPED, "hash least_conn random zone"]
                .iter()
                .any(|names| is_one_of(word, names))
        };
        let next = arguments
            .iter()
            .skip(least)
            .find(is_directive)
            .filter(|_| !is_one_of(name, "listen log_format") && arguments != ["two", "least_conn"]);
        let message = match next {
            Some(next) => format!("`{name}` lacks its semicolon before `{next}`"),
            None if arguments.len() < least => format!("`{name}` lacks an argument"),
            None if arguments.len() > most => format!("`{name}` has too many arguments; it may lack its semicolon"),
            None if is_one_of(name, "stream server upstream") => {
                check(child)?;
                continue;
            }
            None => continue,
        };
        return Err(Problem::new(child.line, message));
    }
    Ok(())
}
