//! Gives the imported routes the forwarding mode Auto.

use serde_json::{Value, json};

use crate::Import;

impl Import {
    /// Makes Auto the mode of the routes that have none: as the default of the imported pools, or without pools in each route's policy.
    /// Returns whether any route is affected, or the routes that later use a pool which comes without any.
    pub fn use_auto(&mut self) -> bool {
        let is_pool = |object: &Value| object["kind"] == "IPAddressPool";
        let is_policy = |object: &Value| object["kind"] == "BackendTrafficPolicy";
        let lacks_mode = |object: &Value| is_policy(object) && object["spec"]["forwarding"]["mode"].is_null();
        let has_pools = self.objects.iter().any(is_pool);
        let has_effect = self.objects.iter().any(lacks_mode) || (has_pools && !self.objects.iter().any(is_policy));
        for object in &mut self.objects {
            if is_pool(object) {
                object["spec"]["defaultForwardingMode"] = json!("Auto");
            } else if !has_pools && lacks_mode(object) {
                object["spec"]["forwarding"]["mode"] = json!("Auto");
            }
        }
        has_effect
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pools_get_the_default_and_routes_without_pools_the_mode() {
        let pool = json!({"kind": "IPAddressPool", "spec": {}});
        let plain = json!({"kind": "BackendTrafficPolicy", "spec": {}});
        let direct = json!({"kind": "BackendTrafficPolicy", "spec": {"forwarding": {"mode": "DirectReturn"}}});
        for (objects, has_effect, modes) in [
            (vec![&pool, &plain], true, json!(["Auto", null])),
            (vec![&pool], true, json!(["Auto"])),
            (vec![&pool, &direct], false, json!(["Auto", "DirectReturn"])),
            (vec![&plain, &direct], true, json!(["Auto", "DirectReturn"])),
        ] {
            let mut import = Import {
                objects: objects.into_iter().cloned().collect(),
                ..Import::default()
            };
            assert_eq!(import.use_auto(), has_effect);
            let mode = |spec: &Value| {
                spec.get("defaultForwardingMode")
                    .unwrap_or(&spec["forwarding"]["mode"])
                    .clone()
            };
            assert_eq!(
                Value::from_iter(import.objects.iter().map(|object| mode(&object["spec"]))),
                modes
            );
        }
    }
}
