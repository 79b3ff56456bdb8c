//! Finds an address for a service when its pool has no free one, in a cluster below level 10. From that level on the allocator does it.

use guideway_client::{Client, addresses};
use guideway_model::resource::{AddressUserKind, IpAddressPool};

use super::{ExposeArgs, ExposeError, readiness, send};
use crate::wait::{self, condition};

/// Each costs a dry run.
const MAX_CANDIDATES: usize = 64;

/// Fails if the cluster would not serve the objects. If it only lacks an address, names one on which the ports are free.
pub(super) async fn check_or_share(client: &Client, args: &mut ExposeArgs) -> Result<(), ExposeError> {
    let Some((mut problem, lacks_address)) = rejection(client, args).await? else {
        return Ok(());
    };
    if lacks_address && args.addresses.is_empty() {
        for address in candidates(client).await {
            args.addresses = vec![address.clone()];
            if rejection(client, args).await.is_ok_and(|rejection| rejection.is_none()) {
                wait::report(&format!("no address is free, so this service shares {address}"));
                return Ok(());
            }
        }
        problem += "\nNo address in use can be shared on this port. Choose another --port, name an --address, or run `guideway pool add`.";
    }
    Err(ExposeError::Rejected { problem })
}

/// The first problem of a dry run, and whether the Gateway got no address.
async fn rejection(client: &Client, args: &ExposeArgs) -> Result<Option<(String, bool)>, ExposeError> {
    let tried = send(client, args, true).await?;
    let mut objects = tried.objects.iter().map(|(_, object)| object);
    let lacks_address =
        (objects.clone()).any(|object| condition(&object["status"], "Programmed")["reason"] == "AddressNotAssigned");
    Ok(objects
        .find_map(|object| readiness::rejection(object, args.acme))
        .map(|problem| (problem, lacks_address)))
}

/// The addresses that Gateways and the API have from pools with `autoAssign`; none if the user may not list them.
async fn candidates(client: &Client) -> Vec<String> {
    let mut pools: Vec<IpAddressPool> = addresses::objects(client, "ipaddresspools").await.unwrap_or_default();
    pools.retain(|pool| pool.spec.auto_assign);
    let mut used = addresses::list(client).await.unwrap_or_default();
    used.retain(|address| {
        pools.iter().any(|pool| pool.metadata.name == address.status.pool)
            && (address.status.users.iter())
                .any(|user| matches!(user.kind, AddressUserKind::Gateway | AddressUserKind::Api))
    });
    used.into_iter()
        .take(MAX_CANDIDATES)
        .map(|address| address.metadata.name)
        .collect()
}
