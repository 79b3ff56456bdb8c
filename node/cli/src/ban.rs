//! `guideway ban` and `unban`: one Ban for each CIDR and owner.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use guideway_client::list::matching;
use guideway_client::{self as client, Client, RequestError};
use guideway_plan::session::Network;
use guideway_resources::meta::{Timestamp, UnixMillis};
use guideway_resources::resource::{Ban, BanGateway, BanSpec, Cidr};
use guideway_system::clock;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::{manifest, wait};

const BANS: &str = "/apis/guideway.dev/v1alpha1/bans";

const DEFAULT_DURATION: Duration = Duration::from_secs(3600);

/// Ten years. Anything longer is meant to be permanent.
const MAX_DURATION: Duration = Duration::from_secs(3650 * 24 * 3600);

#[derive(Debug, Args)]
pub(super) struct BanArgs {
    /// Address or CIDR of the clients; use it again to change the ban's settings
    #[arg(value_name = "CIDR")]
    network: Network,
    /// How long the ban lasts. Default: 1h
    #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
    duration: Option<Duration>,
    /// Keep the ban until `guideway unban`
    #[arg(long, conflicts_with = "duration")]
    permanent: bool,
    /// Also close the clients' open connections and UDP flows
    #[arg(long)]
    close_sessions: bool,
    /// Gateway that refuses the clients; repeatable. Default: all
    #[arg(long = "gateway", value_name = "NAMESPACE/NAME", value_parser = gateway)]
    gateways: Vec<BanGateway>,
    /// Flags to return to their defaults, separated by commas; other omitted flags keep their stored values
    #[arg(long, value_name = "FLAGS", value_enum, value_delimiter = ',')]
    reset: Vec<Setting>,
    /// Start of the Ban's name. Bans of different owners, such as fail2ban jails, do not replace each other
    #[arg(long, value_name = "NAME", default_value = "manual", value_parser = NonEmptyStringValueParser::new())]
    owner: String,
}

/// A flag whose value is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Setting {
    For,
    Permanent,
    CloseSessions,
    Gateway,
}

#[derive(Debug, Args)]
pub(super) struct UnbanArgs {
    /// Address or CIDR, as it was banned
    #[arg(value_name = "CIDR")]
    network: Network,
    /// Lift only the ban of this owner. Default: remove the CIDR from every Ban that lists it
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    owner: Option<String>,
    /// Succeed if there is no such ban
    #[arg(long)]
    ignore_not_found: bool,
}

/// Why a CIDR was not banned or unbanned.
#[derive(Debug, thiserror::Error)]
pub(super) enum BanError {
    #[error("{}", .0.message())]
    Request(#[from] RequestError),
    #[error("found no ban of {0}; `guideway get bans` lists them")]
    NotBanned(String),
}

/// Creates the owner's Ban of the CIDR, or changes the given settings.
pub(super) async fn ban(client: &Client, args: &BanArgs) -> Result<String, BanError> {
    let name = name(&args.owner, args.network);
    let until = (!args.permanent).then(|| end(clock::now(), args.duration.unwrap_or(DEFAULT_DURATION)));
    let cidr = cidr(args.network);
    let spec =
        json!({ "cidrs": [cidr], "until": until, "closeSessions": args.close_sessions, "gateways": args.gateways });
    let path = format!("{BANS}/{name}");
    let object = manifest::object("guideway.dev/v1alpha1", "Ban", &json!({ "name": name }), &spec);
    let (stored, warnings) = match client.post_warned(BANS, &object).await {
        Err(error) if error.is_conflict() => match update(client, &path, args, &spec).await {
            // It has expired in between.
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => client.post_warned(BANS, &object).await,
            patched => patched,
        },
        created => created,
    }?;
    client::warn(&warnings);
    let stored: Ban = serde_json::from_value(stored).map_err(RequestError::from)?;
    Ok(format!("ban/{name}: {cidr} is banned {}\n", extent(&stored.spec)))
}

/// Writes the fields of `spec` whose flags were given or reset. If that leaves the Ban expired, writes them all.
async fn update(
    client: &Client,
    path: &str,
    args: &BanArgs,
    spec: &Value,
) -> Result<(Value, Vec<String>), RequestError> {
    let mut changed = json!({ "cidrs": spec["cidrs"] });
    for (setting, is_given, field) in [
        (Setting::For, args.duration.is_some(), "until"),
        (Setting::Permanent, args.permanent, "until"),
        (Setting::CloseSessions, args.close_sessions, "closeSessions"),
        (Setting::Gateway, !args.gateways.is_empty(), "gateways"),
    ] {
        if is_given || args.reset.contains(&setting) {
            changed[field] = spec[field].clone();
        }
    }
    let (stored, warnings) = client.merge_patch(path, &json!({ "spec": changed })).await?;
    if serde_json::from_value::<Ban>(stored.clone())?.has_expired(clock::now()) {
        return client.merge_patch(path, &json!({ "spec": spec })).await;
    }
    Ok((stored, warnings))
}

/// How long and where a stored Ban applies, which the flags alone do not tell.
fn extent(spec: &BanSpec) -> String {
    let mut text = spec
        .until
        .map_or_else(|| "permanently".to_owned(), |until| format!("until {until}"));
    for (index, BanGateway { namespace, name }) in spec.gateways.iter().enumerate() {
        text += &format!(", {}{namespace}/{name}", if index == 0 { "only on " } else { "" });
    }
    text
}

/// Deletes the owner's Ban of the CIDR, or removes the CIDR from every Ban.
pub(super) async fn unban(client: &Client, args: &UnbanArgs) -> Result<String, BanError> {
    let text = match &args.owner {
        Some(owner) => delete(client, &name(owner, args.network)).await?,
        None => remove_everywhere(client, args.network).await?,
    };
    if text.is_empty() && !args.ignore_not_found {
        return Err(BanError::NotBanned(cidr(args.network)));
    }
    Ok(text)
}

/// Returns a line of output, or none if there is no such Ban.
async fn delete(client: &Client, name: &str) -> Result<String, RequestError> {
    match client.delete(&format!("{BANS}/{name}")).await {
        Err(error) if error.has_status(StatusCode::NOT_FOUND) => Ok(String::new()),
        deleted => deleted.map(|_| format!("ban/{name} deleted\n")),
    }
}

/// Returns a line for each Ban that listed the CIDR, and warns of those that still cover it.
async fn remove_everywhere(client: &Client, network: Network) -> Result<String, RequestError> {
    let bans = Value::from(matching(client, BANS, None).await?);
    let bans: Vec<Ban> = serde_json::from_value(bans).map_err(|_| RequestError::NotJson { url: BANS.to_owned() })?;
    let (mut text, cidr, (first, prefix)) = (String::new(), cidr(network), network.parts());
    for Ban { metadata, spec } in bans {
        let (name, is_other) = (&metadata.name, |other: &&Cidr| {
            other.network().parts() != (first, prefix)
        });
        let kept: Vec<&Cidr> = spec.cidrs.iter().filter(is_other).collect();
        if kept.is_empty() {
            text += &delete(client, name).await?;
        } else if kept.len() < spec.cidrs.len() {
            let version = metadata.resource_version.to_string();
            let patch = json!({ "metadata": { "resourceVersion": version }, "spec": { "cidrs": kept } });
            client.merge_patch(&format!("{BANS}/{name}"), &patch).await?;
            text += &format!("ban/{name}: {cidr} removed\n");
        }
        let covers = |other: Network| other.parts().1 < prefix && other.contains(first);
        if let Some(wider) = kept.iter().find(|other| covers(other.network())) {
            client::warn(&[format!("{cidr} stays banned, because ban/{name} lists {wider}")]);
        }
    }
    Ok(text)
}

/// Without host bits.
fn cidr(network: Network) -> String {
    let (address, prefix) = network.parts();
    format!("{address}/{prefix}")
}

/// Such as `manual-192-0-2-0-24`.
fn name(owner: &str, network: Network) -> String {
    let name = format!("{owner}-{}", cidr(network)).to_ascii_lowercase();
    let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    name.trim_start_matches('-').to_owned()
}

/// Rounds up to a whole second, so that a ban is never shorter than asked.
fn end(now: UnixMillis, duration: Duration) -> Timestamp {
    let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Timestamp::from(UnixMillis(now.0.saturating_add(duration_ms).saturating_add(999)))
}

fn duration(text: &str) -> Result<Duration, String> {
    let duration = Some(wait::positive_duration(text)?).filter(|duration| *duration <= MAX_DURATION);
    duration.ok_or_else(|| "must be at most 3650d; use --permanent for a ban without an end".to_owned())
}

fn gateway(text: &str) -> Result<BanGateway, String> {
    let (namespace, name) = (text.split_once('/')).ok_or("must be NAMESPACE/NAME, such as default/edge")?;
    Ok(BanGateway {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_cidr_has_one_name() {
        for (owner, network, expected) in [
            ("manual", "192.0.2.7", "manual-192-0-2-7-32"),
            ("manual", "::ffff:192.0.2.7", "manual-192-0-2-7-32"),
            ("manual", "192.0.2.7/24", "manual-192-0-2-0-24"),
            ("_My_Jail", "2001:DB8:0::1", "my-jail-2001-db8--1-128"),
        ] {
            assert_eq!(name(owner, network.parse().expect(network)), expected);
        }
    }

    #[test]
    fn the_end_is_rounded_up() {
        let seconds = |now| end(UnixMillis(now), Duration::from_secs(60)).unix_seconds;
        assert_eq!([seconds(1000), seconds(1001)], [61, 62]);
    }
}
