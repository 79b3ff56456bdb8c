//! Names the forwarded routes that neither a firewall nor an ACL protects.

use guideway_client::addresses::GROUP;
use guideway_client::list::read_all;
use guideway_client::{Client, RequestError};
use guideway_system::text::percent::encoded;
use guideway_system::text::terminal;
use guideway_wire::traffic_stats::StatsBody;

/// Their kinds and names: of one route, given as namespace and name, or of all.
pub(super) async fn unfiltered_routes(
    client: &Client,
    only: Option<(&str, &str)>,
) -> Result<Vec<String>, RequestError> {
    let (place, selector) = only.map_or_else(Default::default, |(namespace, name)| {
        (
            format!("/namespaces/{}", encoded(namespace)),
            format!(",spec.route={name}"),
        )
    });
    let (path, selector) = (
        format!("{GROUP}{place}/trafficstats"),
        format!("status.unfiltered=true{selector}"),
    );
    let items = read_all::<StatsBody>(client, &path, Some(&selector)).await?;
    let names = items.into_iter().map(|StatsBody { spec, .. }| {
        format!(
            "{} {}",
            spec.route_kind.unwrap_or_default(),
            spec.route.unwrap_or_default()
        )
    });
    Ok(names.collect())
}

/// Two lines about these routes, or nothing.
pub(super) fn notice(routes: &[String]) -> String {
    if routes.is_empty() {
        return String::new();
    }
    let named = super::output::first_names(routes);
    let named = terminal::field(&named);
    format!(
        "Open to every client: {named}.\nTo restrict clients, use `guideway expose --allow`, or `authorization` in a \
         ClientTrafficPolicy.\n"
    )
}
