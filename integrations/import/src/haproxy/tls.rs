//! TLS termination and re-encryption, and the Secrets and ConfigMaps that they need.

use guideway_resources::resource::{
    BackendTlsValidation, ClientCertificate, ClientTrafficPolicySpec, ReferentReference,
};

use crate::haproxy::Context;
use crate::haproxy::options::{Options, Setting, Vocabulary};
use crate::manifest::Manifest;
use crate::openssl::Choices;
use crate::pem;
use crate::report::Problem;

/// The options of `ssl-default-bind-options` and `ssl-default-server-options`, apart from TLS versions.
const DEFAULT_OPTIONS: Vocabulary = Vocabulary {
    keyword: "default TLS",
    flags: "",
    values: "",
    dropped_flags: "no-tls-tickets",
    dropped_values: "",
};

/// The TLS options of a `bind` line.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Termination {
    /// The names of the certificates' Secrets.
    pub(crate) secrets: Vec<String>,
    pub(crate) policy: ClientTrafficPolicySpec,
    pub(crate) objects: Vec<Manifest>,
}

/// The TLS options of a `server` line.
#[derive(PartialEq, Eq)]
pub(crate) struct Reencryption {
    pub(crate) validation: BackendTlsValidation,
    pub(crate) objects: Vec<Manifest>,
}

impl Termination {
    pub(crate) fn of(context: &Context<'_>, options: &Options<'_>) -> Result<Option<Termination>, Problem> {
        let Some(ssl) = options.get("ssl") else {
            if let Some(setting) = options.get("alpn ca-file crl-file crt verify") {
                context.warn(setting.line, "TLS options are not translated without `ssl`");
            }
            return Ok(None);
        };
        let mut tls = Termination::default();
        for setting in options.0.iter().filter(|setting| setting.name.starts_with("crt")) {
            let paths = match setting.name {
                "crt" => certificate_files(context, &resolve(context, "crt-base", setting.value)),
                _ => listed_files(context, *setting)?,
            };
            for path in paths {
                let name = secret(context, setting.line, &path, &mut tls.objects)?;
                tls.secrets.push(name);
            }
        }
        if tls.secrets.is_empty() {
            return Err(Problem::new(ssl.line, "`ssl` needs a certificate; add `crt FILE`"));
        }
        tls.policy.tls = choices(context, "bind", ssl.line, options)?.for_clients(context)?;
        if let Some(protocols) = options.value("alpn") {
            tls.policy.tls.alpn_protocols = protocols.split(',').map(str::to_owned).collect();
        }
        let verify = options.value("verify").unwrap_or("none");
        match (verify, options.get("ca-file")) {
            ("none", None) => {}
            ("none", Some(file)) => context.warn(file.line, "`ca-file` is not translated without `verify`"),
            ("required" | "optional", Some(file)) => {
                let mut reference = |file| config_map(context, file, &mut tls.objects);
                tls.policy.client_certificate = Some(ClientCertificate {
                    optional: verify == "optional",
                    ca_certificate_refs: vec![reference(file)?],
                    crl_refs: Vec::from_iter(options.get("crl-file").map(reference).transpose()?),
                });
            }
            (_, None) => return Err(Problem::access(ssl.line, "`verify` without `ca-file`")),
            _ => return Err(Problem::access(ssl.line, &format!("`verify {verify}`"))),
        }
        Ok(Some(tls))
    }
}

impl Reencryption {
    pub(crate) fn of(
        context: &Context<'_>,
        line: usize,
        options: &Options<'_>,
    ) -> Result<Option<Reencryption>, Problem> {
        if !options.is_on("ssl") {
            return Ok(None);
        }
        if let Some(setting) = options.get("crt crl-file") {
            return Err(Problem::access(
                setting.line,
                &format!("the server option `{}`", setting.name),
            ));
        }
        let sni = options.value("sni");
        let fixed_sni = sni.and_then(|sni| sni.strip_prefix("str(")?.strip_suffix(')'));
        // HAProxy verifies against the SNI if it sends one.
        let hostname = fixed_sni.or(options.value("verifyhost"));
        let is_verified = options.value("verify").or_else(|| context.global("ssl-server-verify")) != Some("none");
        let (true, Some(hostname), Some(file)) = (is_verified, hostname, options.get("ca-file")) else {
            let message = "Guideway always verifies a TLS endpoint, and dropping `ssl` would send plaintext; \
                           set `verify required`, `ca-file` and `verifyhost`";
            return Err(Problem::new(line, message));
        };
        if sni.is_some() && fixed_sni.is_none() {
            let message = format!("the SNI toward a server is fixed; set `sni str({hostname})`");
            return Err(Problem::new(line, message));
        }
        choices(context, "server", line, options)?.check_for_endpoints()?;
        let mut objects = Vec::new();
        let authority = match file.value {
            "@system-ca" => None,
            _ => Some(config_map(context, file, &mut objects)?),
        };
        let validation = pem::validation(hostname, authority);
        Ok(Some(Reencryption { validation, objects }))
    }
}

/// The versions, ciphers and curves of a `bind` or `server` line, or else those of `global`.
fn choices<'a, 'c: 'a>(
    context: &Context<'c>,
    side: &str,
    line: usize,
    options: &Options<'a>,
) -> Result<Choices<'a>, Problem> {
    let global = |name: &str| context.global_statement(&format!("ssl-default-{side}-{name}"));
    if let Some(found) = global("sigalgs").or_else(|| global("client-sigalgs")) {
        return Err(Problem::access(found.line, "a choice of signature algorithms"));
    }
    let mut all = Options::default();
    if let Some(defaults) = global("options") {
        all.extend(context, &DEFAULT_OPTIONS, defaults.line, &defaults.args)?;
    }
    all.0.extend(&options.0);
    // The names of the versions sort by age.
    let bound = |name: &str| {
        all.get(&format!("{name} force-tlsv12 force-tlsv13"))
            .map(|setting| match setting.name {
                "force-tlsv12" => "TLSv1.2",
                "force-tlsv13" => "TLSv1.3",
                _ => setting.value,
            })
    };
    let (min, max) = (bound("ssl-min-ver"), bound("ssl-max-ver"));
    // HAProxy ignores the `no-` flags beside a bound.
    let has = |version: &str, flag: &str| match (min, max) {
        (None, None) => all.get(flag).is_none(),
        _ => min.is_none_or(|min| min <= version) && max.is_none_or(|max| version <= max),
    };
    let list = |name: &str| options.value(name).or(global(name).map(|found| found.value()));
    Ok(Choices {
        line,
        has_tls_12: has("TLSv1.2", "no-tlsv12"),
        has_tls_13: has("TLSv1.3", "no-tlsv13"),
        ciphers: list("ciphers"),
        suites: list("ciphersuites"),
        curves: list("curves").or(options.value("ecdhe")),
    })
}

/// A path below `crt-base` or `ca-base`.
pub(crate) fn resolve(context: &Context<'_>, base: &str, path: &str) -> String {
    match context.global(base) {
        Some(base) if !path.starts_with('/') => format!("{}/{path}", base.trim_end_matches('/')),
        _ => path.to_owned(),
    }
}

/// The file itself, or the certificates of a directory in alphabetical order.
fn certificate_files(context: &Context<'_>, path: &str) -> Vec<String> {
    let Some(mut names) = context.host.list(path) else {
        return vec![path.to_owned()];
    };
    let is_companion = |name: &str| {
        [".key", ".issuer", ".ocsp", ".sctl"]
            .iter()
            .any(|end| name.ends_with(end))
    };
    names.retain(|name| !name.starts_with('.') && !is_companion(name));
    names.sort();
    names
        .iter()
        .map(|name| format!("{}/{name}", path.trim_end_matches('/')))
        .collect()
}

/// The certificates of a `crt-list` whose lines have neither options nor SNI filters.
fn listed_files(context: &Context<'_>, list: Setting<'_>) -> Result<Vec<String>, Problem> {
    let text = context
        .read(list.value)
        .map_err(|error| Problem::new(list.line, error))?;
    let mut paths = Vec::new();
    for entry in text.lines() {
        match entry
            .split('#')
            .next()
            .unwrap_or_default()
            .split_whitespace()
            .collect::<Vec<_>>()[..]
        {
            [] => {}
            [path] | [path, "[]"] => paths.push(resolve(context, "crt-base", path)),
            _ => return Err(Problem::access(list.line, "a `crt-list` with options or SNI filters")),
        }
    }
    Ok(paths)
}

/// Adds the Secret for a PEM file, and returns its name.
pub(crate) fn secret(
    context: &Context<'_>,
    line: usize,
    path: &str,
    objects: &mut Vec<Manifest>,
) -> Result<String, Problem> {
    pem::secret(context, line, path, &[path, &format!("{path}.key")], objects)
}

/// Adds the ConfigMap for a `ca-file` or `crl-file`, and returns a reference to it.
fn config_map(
    context: &Context<'_>,
    file: Setting<'_>,
    objects: &mut Vec<Manifest>,
) -> Result<ReferentReference, Problem> {
    let key = if file.name == "crl-file" { "ca.crl" } else { "ca.crt" };
    pem::config_map(
        context,
        file.line,
        &resolve(context, "ca-base", file.value),
        key,
        objects,
    )
}
