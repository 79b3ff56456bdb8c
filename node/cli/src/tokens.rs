//! `guideway token`: API bearer tokens. The secret is generated locally and shown once; the cluster stores its hash.

mod binding;
mod revoke;

use std::io::{self, Write};
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use guideway_client::change_set::ChangeSet;
use guideway_client::list::Page;
use guideway_client::tokens::{PATH, generate, now};
use guideway_client::{self as client, Access, Client, RequestError};
use guideway_identity::TokenError;
use guideway_resources::meta::{Timestamp, UnixMillis};
use guideway_resources::resource::ApiToken;
use guideway_system::text::{columns, stdout};

use crate::format::{Output, OutputArg};

/// How long one request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Subcommands of `guideway token`.
#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Create a token and print it; it cannot be shown again
    Create(CreateArgs),
    /// List tokens, without their secrets
    List(OutputArg),
    /// Revoke tokens immediately, and delete the bindings that `--role` created for them
    Revoke {
        /// Token IDs, as shown by `guideway token list`
        #[arg(required = true, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
        ids: Vec<String>,
    },
}

/// The identity and permissions of a new token.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// User name
    user: String,
    /// Group of the user; repeatable
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Grant this role to the token, such as view, operator, maintainer, edit, admin or cluster-admin
    #[arg(long, value_name = "ROLE", value_parser = NonEmptyStringValueParser::new())]
    role: Option<String>,
    /// Grant the role only in this namespace. Default: in the whole cluster
    #[arg(short, long, value_name = "NAMESPACE", requires = "role", value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// Lifetime of the token, such as 30m, 12h or 30d
    #[arg(long, value_name = "DURATION", default_value = "12h", value_parser = lifetime)]
    lifetime: Duration,
}

/// Why a command about tokens failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokensError {
    /// The API request failed.
    #[error("{0}")]
    Request(#[from] RequestError),
    /// Token generation failed.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The tokens to revoke do not exist.
    #[error("no such token: {}; `guideway token list` shows the existing ones", ids.join(", "))]
    NotFound { ids: Vec<String> },
    /// `--role` names no role.
    #[error("--role: no role named {0:?}; `guideway get clusterroles` lists them. No token was created")]
    NoRole(String),
    #[error(
        "--namespace: there is no namespace {0:?}; `guideway tenant create` makes one for a team with addresses of its own, and \
         `guideway apply` of a Namespace one that shares them. No token was created"
    )]
    NoNamespace(String),
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
}

/// Runs the subcommand.
pub(crate) async fn execute(access: Access, task: Task) -> Result<(), TokensError> {
    let client = Client::new(access, REQUEST_TIMEOUT);
    match task {
        Task::Create(arguments) => stdout::write(&create(&client, &arguments).await?)?,
        Task::List(OutputArg { output }) => stdout::write(&list(&client, output).await?)?,
        Task::Revoke { ids } => {
            let (revoked, missing) = revoke::revoke(&client, ids).await?;
            for id in revoked {
                stdout::write(&format!("{id} is revoked\n"))?;
            }
            return if missing.is_empty() {
                Ok(())
            } else {
                Err(TokensError::NotFound { ids: missing })
            };
        }
    };
    Ok(())
}

async fn create(client: &Client, arguments: &CreateArgs) -> Result<String, TokensError> {
    let token = generate(&arguments.user, &arguments.groups, arguments.lifetime)?;
    let expires = token.record.spec.expiration_timestamp;
    if let Some(role) = &arguments.role {
        let namespace = arguments.namespace.as_deref();
        if let Some(namespace) = namespace
            && binding::is_missing(client, namespace).await
        {
            return Err(TokensError::NoNamespace(namespace.to_owned()));
        }
        let kind = binding::role_kind(client, role, namespace).await?;
        let kind = kind.ok_or_else(|| TokensError::NoRole(role.clone()))?;
        let change = ChangeSet {
            namespace: namespace.unwrap_or("default"),
            objects: &binding::with_role(token.record, kind, role, namespace),
            manager: "guideway",
            force: false,
        };
        client::warn(&change.apply(client).await?.warnings);
    } else {
        client.post(PATH, &token.record.manifest()).await?;
    }
    // On standard error, so that a script reads only the token.
    writeln!(
        io::stderr(),
        "The token expires at {expires}; --lifetime sets another time."
    )
    .ok();
    Ok(format!("{}\n", token.text))
}

async fn list(client: &Client, output: Output) -> Result<String, TokensError> {
    let list = client.get(PATH).await?;
    if let Some(document) = output.document(&list) {
        return Ok(document);
    }
    let now = Timestamp::from(UnixMillis(u64::try_from(now().as_millis()).unwrap_or(u64::MAX)));
    let mut rows = vec![["ID", "USER", "GROUPS", "EXPIRES"].map(str::to_owned)];
    let tokens: Page<ApiToken> = serde_json::from_value(list).map_err(RequestError::from)?;
    for ApiToken { metadata, spec, .. } in tokens.items {
        let note = if spec.expiration_timestamp <= now {
            " (expired)"
        } else {
            ""
        };
        rows.push([
            metadata.name,
            spec.user,
            spec.groups.join(","),
            format!("{}{note}", spec.expiration_timestamp),
        ]);
    }
    Ok(columns::aligned(&rows, ""))
}

fn lifetime(text: &str) -> Result<Duration, String> {
    const RULE: &str = "must be a duration from 1m to 3650d, such as 12h, 1h30m or 30d";
    const MOST: Duration = Duration::from_secs(3650 * 24 * 3600);
    guideway_resources::duration::parse(text)
        .filter(|found| (Duration::from_secs(60)..=MOST).contains(found))
        .ok_or_else(|| RULE.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetime_parses_within_bounds() {
        for (text, minutes) in [
            ("5m", Some(5)),
            ("12h", Some(720)),
            ("1d", Some(1440)),
            ("1.5h", Some(90)),
            ("1h30m", Some(90)),
            ("0h", None),
            ("4000d", None),
        ] {
            let expected = minutes.map(|minutes: u64| Duration::from_secs(minutes * 60));
            assert_eq!(lifetime(text).ok(), expected, "{text}");
        }
        for text in ["", "h", "1", "30s", "-1h"] {
            assert!(lifetime(text).is_err(), "{text}");
        }
    }
}
