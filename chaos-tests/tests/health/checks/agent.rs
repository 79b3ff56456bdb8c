//! HAProxy's agent check.

use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Cluster, Endpoint, healths, manifest, wait};
use serde_json::json;

use super::{NODES, Script, answers, serve, wait_answering, wait_down};

#[test]
fn an_agent_sets_state_and_weight_and_they_survive_the_leader() {
    let mut cluster = Cluster::start();
    let servers =
        [("a", 0), ("b", 1)].map(|(label, number)| Endpoint::start(label, cluster.addresses().endpoint(number)));
    let [a, b] = servers.each_ref().map(Endpoint::address);
    let agent = Script::start(a.ip(), "up\n");
    // Nothing listens on the agent port of `b`, which changes nothing.
    let mut backend = manifest::backend("app", &[a, b]);
    backend["spec"]["healthCheck"] =
        json!({"agent": {"port": cluster.free_port(), "interval": "300ms", "send": "state\n"}});
    backend["spec"]["endpoints"][0]["healthCheck"] = json!({"agentPort": agent.address.port()});
    let port = serve(&cluster, &backend);
    wait_answering(&cluster, &NODES, port, &["a", "b"]);

    agent.set("down #disk is full\n");
    wait_down(&cluster, "app", a, "disk is full");
    wait_answering(&cluster, &NODES, port, &["b"]);

    // A weight of 20 to 1 gives `a` 95% of the sessions; equal weights give it 85% of 100 less than once in 10^12 tries.
    agent.set("up 2000%\n");
    let wait_weighted = |cluster: &Cluster, node: usize| {
        wait::until("the weight is in force", || {
            let share = answers(cluster, node, port, 100)?
                .iter()
                .filter(|label| *label == "a")
                .count();
            if (85..100).contains(&share) {
                Ok(())
            } else {
                Err(format!("{share}%"))
            }
        });
    };
    wait_weighted(&cluster, 0);
    let leader = cluster.leader(&NODES);
    let other = (leader + 1) % 3;
    let mut session = wait::until("a session to a", || {
        let session = Session::open(cluster.listener(other, port), cluster.addresses().client(1));
        let session = session.map_err(|error| error.to_string())?;
        if session.label() == "a" {
            Ok(session)
        } else {
            Err("it is to b".to_owned())
        }
    });

    cluster.kill(leader);
    agent.set("drain\n");
    wait_answering(&cluster, &[other], port, &["b"]);
    // The restarted node never hears `drain`.
    agent.set("up\n");
    cluster.restart(leader);
    wait_answering(&cluster, &NODES, port, &["b"]);
    let health = healths::wait(&cluster, &NODES, "app", a, "Up");
    assert_eq!(health["status"]["weightPercent"], 0, "{health}");
    session
        .echo("still here")
        .expect("a drained endpoint keeps its sessions");

    agent.set("ready\n");
    wait_weighted(&cluster, leader);
}
