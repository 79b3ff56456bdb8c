//! Finds an address for a service when its pool has no free one, in a cluster below level 10. From that level on the allocator does it.

use guideway_client::{Client, addresses};
use guideway_resources::resource::{AddressUserKind, IpAddressPool};

use super::{ExposeArgs, ExposeError, Written, request};
use crate::wait;

/// Each costs a request.
const MAX_CANDIDATES: usize = 64;

/// Writes a service that was rejected with `problem` to an address on which its ports are free, if an address is all that it lacked.
pub(super) async fn share(client: &Client, args: &ExposeArgs, mut problem: String) -> Result<Written, ExposeError> {
    if problem.ends_with("(AddressNotAssigned)") && args.addresses.is_empty() {
        let mut args = args.clone();
        for address in candidates(client).await {
            args.addresses = vec![address.clone()];
            if request::send(client, &args, true).await.is_ok() {
                wait::report(&format!("no address is free, so this service shares {address}"));
                return request::send(client, &args, false).await;
            }
        }
        problem += "\nNo address in use can be shared on this port. Choose another --port, name an --address, or run `guideway pool add`.";
    }
    Err(ExposeError::Rejected { problem })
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
