//! Restores a [`Lab`] between the cases of a scenario: its nodes, links, objects, firewalls and checksum offload.
//!
//! A case that changes anything else, such as a route or a sysctl, undoes that itself or is the last.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Lab, NODES};
use crate::scenario::Fixture;
use crate::{manifest, process, wait};

const OWN: &str = "/apis/guideway.dev/v1alpha1";

/// The collections that are emptied. Services come first, because their Gateways cannot be deleted.
const COLLECTIONS: [(&str, &str); 5] = [
    (OWN, "exposedservices"),
    ("/api/v1", "services"),
    ("/apis/discovery.k8s.io/v1", "endpointslices"),
    (
        "/apis/gateway.networking.k8s.io/v1",
        "gateways tcproutes udproutes tlsroutes",
    ),
    (
        OWN,
        "rebalances drains bans backends backendtrafficpolicies clienttrafficpolicies exposurepolicies",
    ),
];

/// The parts of a lab that cases may add to.
#[derive(Debug)]
pub struct Snapshot {
    /// The specs of the IPAddressPools.
    pub(super) pools: BTreeMap<String, Value>,
    /// The nftables tables of each box.
    tables: Vec<BTreeSet<String>>,
}

impl Fixture for Lab {
    type Snapshot = Snapshot;

    fn snapshot(&self) -> Snapshot {
        Snapshot {
            pools: self.list("ipaddresspools", "spec"),
            tables: (1..=self.layout.boxes).map(|number| self.tables(number)).collect(),
        }
    }

    fn restore(&mut self, snapshot: &Snapshot) {
        self.restore_hosts(&snapshot.tables);
        self.restore_nodes();
        let before = self.list("floatingaddresses", "status");
        self.delete_objects();
        self.restore_pools(&snapshot.pools);
        let is_kept = |pool: &Value| pool["purpose"] == "Source";
        for (address, status) in before {
            let address: IpAddr = address.parse().expect("the name is the address");
            if !(snapshot.pools.get(status["pool"].as_str().expect("a pool"))).is_some_and(is_kept) {
                wait::until_equal(&format!("the holders of {address}"), &vec![], || self.holders(address));
            }
        }
        for node in &self.members {
            wait::until("every node is ready", || {
                let answer = self.api(*node).get("/readyz").map_err(|error| error.to_string())?;
                answer.is_success().then_some(()).ok_or_else(|| answer.text())
            });
        }
    }

    fn check(&self, since: std::time::SystemTime) {
        self.assert_truth(since);
    }

    fn diagnostics(&self) -> String {
        self.output()
    }
}

impl Lab {
    /// One field of the objects of a cluster-scoped kind, by name.
    fn list(&self, plural: &str, field: &str) -> BTreeMap<String, Value> {
        let items = wait::until(plural, || self.api(1).list(&format!("{OWN}/{plural}"), 500));
        let name = |item: &Value| item["metadata"]["name"].as_str().expect("a name").to_owned();
        items.iter().map(|item| (name(item), item[field].clone())).collect()
    }

    fn tables(&self, number: u8) -> BTreeSet<String> {
        // A node's own tables come and go with its routes.
        self.must(number, "nft list tables")
            .lines()
            .filter(|table| !table.contains(" guideway-"))
            .map(str::to_owned)
            .collect()
    }

    fn restore_hosts(&self, tables: &[BTreeSet<String>]) {
        let links = NODES.map(|node| self.set_ports(node, "up"));
        (self.boxes).on_switch(&format!(
            "nft 'add table netdev faults; delete table netdev faults'; {}",
            links.concat()
        ));
        for (number, kept) in (1..).zip(tables) {
            let added = self.tables(number);
            let deletions = String::from_iter(added.difference(kept).map(|table| format!("nft delete {table}; ")));
            self.must(
                number,
                &format!(
                    "{deletions}ethtool -K eth0 tx on; ethtool -K eth1 tx on; cd /proc/sys/net
                     echo 0 >ipv4/icmp_echo_ignore_all; echo 0 >ipv6/icmp/echo_ignore_all"
                ),
            );
        }
    }

    fn restore_nodes(&mut self) {
        for node in self.members.clone() {
            if self.running.contains_key(&node) && process::is_running(self.pid(node)) {
                self.signal(node, Signal::CONT);
            } else {
                self.end(node, Signal::KILL);
                self.power_on(node);
            }
        }
        self.wait_for_voters();
    }

    fn delete_objects(&self) {
        let api = self.api(1);
        for (group, plurals) in COLLECTIONS {
            for plural in plurals.split(' ') {
                wait::until(&format!("no {plural} are left"), || {
                    let items = api.list(&format!("{group}/{plural}"), 500)?;
                    for metadata in items.iter().map(|item| &item["metadata"]) {
                        let [namespace, name] = ["namespace", "name"].map(|field| metadata[field].as_str());
                        let scope = namespace.map_or(String::new(), |namespace| format!("/namespaces/{namespace}"));
                        let path = format!("{group}{scope}/{plural}/{}", name.expect("a name"));
                        let answer = api
                            .send("DELETE", &path, &json!({}))
                            .map_err(|error| error.to_string())?;
                        if !answer.is_success() && answer.status != 404 {
                            return Err(answer.text());
                        }
                    }
                    Ok(())
                });
            }
        }
        // Deleting a service that had traffic is a problem until it is confirmed. The answer is 409 if there is none.
        let confirmation = json!({"metadata": {"name": "restore"}, "spec": {}});
        api.send("POST", &format!("{OWN}/confirmations"), &confirmation)
            .expect("an answer");
    }

    fn restore_pools(&self, kept: &BTreeMap<String, Value>) {
        let now = self.list("ipaddresspools", "spec");
        for (name, spec) in &now {
            let mut pool = manifest::address_pool(name, &[], json!({}));
            match kept.get(name) {
                None => self.api(1).delete(&pool),
                Some(old) if old != spec => {
                    pool["spec"] = old.clone();
                    self.api(1).apply(&pool);
                }
                Some(_) => {}
            }
        }
    }
}
