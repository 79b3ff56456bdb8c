//! The classification of HAProxy's keywords. An unlisted keyword is an error. `option`, `timeout` and `tcp-request` have lists of their own.

use crate::haproxy::config::{Directive, is_one_of};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// It is translated where it has an effect, or no client or server can notice it.
    Kept,
    /// It tunes HTTP connections, or the errors that HAProxy itself sends.
    HttpTuning,
    /// It reads or changes HTTP messages. HAProxy ignores it in TCP mode.
    Http,
    /// HAProxy knows it, and it cannot be translated.
    Unsupported,
    Unknown,
}

/// The first word of a directive's name, and the lists for its next word in the order of [`Effect`].
const LISTS: [(&str, [&str; 4]); 4] = [
    (
        "",
        [
            "acl backlog balance bind bind-process capture clitcpka-cnt clitcpka-idle clitcpka-intvl declare default-server \
             default_backend description disabled email-alert enabled error-log-format external-check fullconn guid hash-preserve-affinity hash-type \
             http-check id load-server-state-from-file log log-format log-format-sd log-steps log-tag maxconn mode rate-limit \
             retries server server-state-file-name server-template srvtcpka-cnt srvtcpka-idle srvtcpka-intvl stick stick-table \
             tcp-check unique-id-format use-server use_backend",
            "errorfile errorfiles errorloc errorloc302 errorloc303 http-error http-reuse max-keep-alive-queue retry-on stats",
            "compression cookie decompression http-after-response http-request http-response http-send-name-header monitor monitor-uri redirect \
             unique-id-header",
            "be-unpublished dispatch filter filter-config filter-disable filter-enable filter-sequence force-be-switch force-persist grace hash-balance-factor ignore-persist max-session-srv-conns persist quic-initial source \
             tcp-response transparent use-fcgi-app",
        ],
    ),
    (
        "option",
        [
            "allbackups clitcpka contstats dontlog-normal dontlognull external-check httpchk httplog httpslog ldap-check \
             log-health-checks log-separate-errors logasap mysql-check pgsql-check redis-check redispatch smtpchk socket-stats \
             splice-auto splice-request splice-response spop-check srvtcpka ssl-hello-chk tcp-check tcp-smart-accept \
             tcp-smart-connect tcpka tcplog use-small-buffers",
            "abortonclose accept-invalid-http-request accept-invalid-http-response accept-unsafe-violations-in-http-request \
             accept-unsafe-violations-in-http-response disable-h2-upgrade forceclose \
             http-buffer-request http-ignore-probes http-keep-alive http-no-delay http-pretend-keepalive http-server-close \
             http-tunnel http-use-htx httpclose idle-close-on-response prefer-last-server",
            "checkcache forwarded forwardfor h1-case-adjust-bogus-client h1-case-adjust-bogus-server \
             http-drop-request-trailers http-drop-response-trailers http-restrict-req-hdr-names \
             http-use-proxy-header originalto",
            "independent-streams nolinger persist transparent",
        ],
    ),
    (
        "timeout",
        [
            "check client client-fin connect queue server server-fin tunnel",
            "http-keep-alive http-request tarpit",
            "",
            "client-hs",
        ],
    ),
    ("tcp-request", ["connection content inspect-delay session", "", "", ""]),
];

/// Keywords of `global` that are translated, or that no client or server can notice.
const GLOBAL: &str = "anonkey busy-polling ca-base chroot close-spread-time cluster-secret cpu-map crt-base daemon debug default-path \
                      description expose-deprecated-directives expose-experimental-directives external-check fd-hard-limit gid grace \
                      group h1-case-adjust h1-case-adjust-file hard-stop-after insecure-fork-wanted insecure-setuid-wanted localpeer \
                      log log-send-hostname log-tag master-worker max-spread-checks maxcompcpuusage maxcomprate maxconn maxpipes \
                      maxzlibmem mworker-max-reloads nbproc nbthread no node noepoll nogetaddrinfo nokqueue nopoll noreuseport \
                      nosplice numa-cpu-mapping pidfile presetenv quiet server-state-base server-state-file set-dumpable setenv \
                      spread-checks ssl-dh-param-file ssl-engine ssl-mode-async ssl-server-verify stats strict-limits thread-group \
                      thread-groups uid ulimit-n unix-bind user zero-warning \
                      cpu-affinity cpu-policy cpu-set force-cfg-parser-pause max-threads-per-group maxconnrate maxsessrate \
                      no-memory-trimming no-quic noevports noktls prealloc-fd setcap shm-stats-file shm-stats-file-max-objects \
                      ssl-propquery ssl-provider ssl-provider-path stats-file warn-blocked-traffic-after \
                      acceptable-http-request-violations acceptable-http-response-violations acme.scheduler filter-api \
                      on-unreliable-rules resetenv set-var set-var-fmt ssl-workaround-bogus-keylogfile unresolvable-server-fqdn \
                      unsetenv worker-id";
const GLOBAL_PREFIXES: [&str; 12] = [
    "51degrees-",
    "debug.",
    "deviceatlas-",
    "jwt.",
    "wurfl-",
    "h1-",
    "h2-",
    "harden.",
    "httpclient.",
    "profiling.",
    "ssl-default-",
    "tune.",
];

/// Keywords of `global` that are not translated, and change only limits or details of TLS and the PROXY protocol. Each gets a warning.
pub(super) const GLOBAL_WARNED: &str = "dns-accept-family issuers-chain-path key-base limited-quic maxsslconn maxsslrate \
                                        ocsp-update.disable ocsp-update.httpproxy ocsp-update.maxdelay ocsp-update.mindelay ocsp-update.mode \
                                        pp2-never-send-local ssl-load-extra-del-ext ssl-load-extra-files ssl-security-level \
                                        ssl-skip-self-issued-ca";

/// The keywords of the other sections that files usually have. A misspelt section header would hide a service in one of them.
const OTHER_SECTIONS: [(&str, &str); 7] = [
    (
        "cache",
        "max-age max-object-size max-secondary-entries process-vary total-max-size",
    ),
    ("http-errors", "errorfile"),
    ("mailers", "mailer timeout"),
    (
        "peers",
        "bind default-bind default-server disabled enabled log peer server shards table",
    ),
    ("program", "command group no option user"),
    (
        "resolvers",
        "accepted_payload_size hold nameserver parse-resolv-conf resolve_retries timeout",
    ),
    ("userlist", "group user"),
];

/// The effect of a directive of a proxy or of `defaults`.
pub(super) fn effect(directive: &Directive) -> Effect {
    let words = Vec::from_iter(directive.words.iter().map(String::as_str));
    let (parent, word) = match words[..] {
        ["no", "option", name, ..] => {
            return if find("option", name) == Effect::Unknown {
                Effect::Unknown
            } else {
                Effect::Kept
            };
        }
        ["no", "log", ..] => return Effect::Kept,
        [parent @ ("option" | "timeout" | "tcp-request"), word, ..] => (parent, word),
        _ => ("", words[0]),
    };
    find(parent, word)
}

fn find(parent: &str, word: &str) -> Effect {
    let lists = LISTS
        .iter()
        .filter(|(name, _)| *name == parent)
        .flat_map(|(_, lists)| lists);
    let effects = [Effect::Kept, Effect::HttpTuning, Effect::Http, Effect::Unsupported];
    (lists.zip(effects).find(|(list, _)| is_one_of(word, list))).map_or(Effect::Unknown, |(_, effect)| effect)
}

/// Whether a section other than a proxy or `defaults` may have this keyword.
pub(super) fn is_allowed(kind: &str, keyword: &str) -> bool {
    if kind == "global" {
        return is_one_of(keyword, GLOBAL)
            || is_one_of(keyword, GLOBAL_WARNED)
            || GLOBAL_PREFIXES.iter().any(|prefix| keyword.starts_with(prefix));
    }
    let known = OTHER_SECTIONS.iter().find(|(name, _)| *name == kind);
    known.is_none_or(|(_, keywords)| is_one_of(keyword, keywords))
}

/// The directive's name without its arguments, which may be passwords.
pub(super) fn name(directive: &Directive) -> String {
    let length = match directive.words[0].as_str() {
        "no" => 3,
        "option" | "timeout" | "tcp-request" | "tcp-response" => 2,
        _ => 1,
    };
    directive.words[..length.min(directive.words.len())].join(" ")
}
