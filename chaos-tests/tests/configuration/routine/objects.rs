//! The commands that show and change objects, on a cluster with 200 routes.

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::{Cluster, wait};
use serde_json::Value;

use super::Shell;

#[test]
fn objects_are_described_edited_and_watched() {
    let cluster = Cluster::start_single();
    let (shell, port) = (Shell::new(&cluster, cluster.directory()), cluster.free_port());
    let [first, second] = [0, 1].map(|number| cluster.addresses().endpoint(number));
    shell.run(&format!(
        "guideway pool create p {first} --announce None --forwarding Proxy; guideway pool add p {second}"
    ));
    assert!(shell.run("guideway pool list").contains(&format!("{first},{second}")));
    shell.run(&format!(
        "guideway pool remove p {second}; guideway expose db --port {port} --to 10.0.0.1 --check none --no-wait"
    ));
    for (command, message) in [
        (format!("pool remove p {second}"), "has no entry"),
        ("pool remove p".to_owned(), "Gateway default/db"),
        (format!("expose other --port {port} --to 10.0.0.1"), "guideway pool add"),
        ("drain 10.0.0.9".to_owned(), "no server and no node \"10.0.0.9\""),
        ("help nothing".to_owned(), "unrecognized subcommand"),
    ] {
        let failure = shell.try_run(&format!("guideway {command}")).expect_err(&command);
        assert!(failure.contains(message), "{failure}");
    }

    let described = shell.run("guideway describe tcproute db");
    assert!(
        ["parentRefs:", "Conditions:", "ResolvedRefs", "Events"]
            .iter()
            .all(|text| described.contains(text)),
        "{described}"
    );
    let watch = CommandLine::new(cluster.kubeconfig()).start("get backends --watch -o yaml");
    let wait_for = |text: &str| {
        wait::until(text, || {
            watch
                .output()
                .iter()
                .any(|line| line.contains(text))
                .then_some(())
                .ok_or_else(|| watch.tail())
        });
    };
    wait_for("10.0.0.1");
    let edit = |script: &str| {
        shell.try_run(&format!(
            "TMPDIR=$PWD EDITOR='sed -i {script}' guideway edit exposedservice db"
        ))
    };
    assert_eq!(
        edit("s/10.0.0.1/10.0.0.2/").expect("an edit").trim(),
        "exposedservice/db configured"
    );
    wait_for("10.0.0.2");
    assert_eq!(
        edit("s/absent//").expect("no edit").trim(),
        "exposedservice/db unchanged"
    );
    assert!(
        edit("s/check:/wait:/")
            .expect_err("an unknown field")
            .contains("Your edit is in")
    );
    shell.run("grep -q wait: guideway-edit-*.yaml; guideway delete exposedservice db");
    wait_for("backend/db deleted");
    tables_fit_and_have_other_formats(&cluster, &shell);
}

fn tables_fit_and_have_other_formats(cluster: &Cluster, shell: &Shell) {
    let (port, first) = (cluster.free_port(), cluster.addresses().endpoint(0));
    shell.run(&format!(
        "guideway expose name0 --port {port} --address {first} --sni name0.example --to 10.0.0.1 --check none --dry-run >one.yaml
         for number in $(seq 200); do echo --- >>part-$((number % 10)); sed s/name0/service-$number/ one.yaml >>part-$((number % 10)); done"
    ));
    (0..10).for_each(|part| drop(shell.run(&format!("guideway apply -f part-{part}"))));
    let status = shell.run("guideway status");
    assert!(
        status.contains("and 197 more") && status.lines().all(|line| line.len() <= 160),
        "{status}"
    );
    let tables = [
        "status",
        "stats",
        "history",
        "address list",
        "pool list",
        "token list",
        "sessions list",
        "get",
        "sessions top --by bytes --once",
    ];
    for command in tables {
        let json: Value = serde_json::from_str(&shell.run(&format!("guideway {command} -o json"))).expect(command);
        let key = json.as_object().and_then(|fields| fields.keys().next()).expect(command);
        assert!(
            shell
                .run(&format!("guideway {command} -o yaml"))
                .lines()
                .any(|line| line.starts_with(&format!("{key}:"))),
            "{command}"
        );
    }
    let definitions = &cluster.api(0).get("/openapi/v2").expect("a document").json()["definitions"];
    assert!(definitions["io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"]["properties"]["name"].is_object());
    assert_eq!(shell.run("guideway version"), shell.run("guideway --version"));
}
