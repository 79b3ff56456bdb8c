//! docs/protocols/kubernetes-api.md, with a kube-apiserver on each node.

use std::path::Path;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::kubernetes::{start, words};
use guideway_chaos_tests::lab::{Lab, NODES, OUTSIDE, Setup, others};
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::{repository, wait};
use rustix::process::Signal;

/// The guide's commands for Guideway, with the lab's addresses.
fn commands(lab: &Lab) -> Vec<String> {
    let mut page = repository::read(Path::new("docs/protocols/kubernetes-api.md"));
    for (documented, last) in [(10, 100), (11, 1), (12, 2), (13, 3)] {
        page = page.replace(&format!("10.0.0.{documented}"), &lab.v4(last).to_string());
    }
    page.lines()
        .filter_map(|line| line.strip_prefix("    guideway "))
        .map(str::to_owned)
        .collect()
}

fn start_etcd(lab: &Lab, folder: &Path) -> Process {
    let (root, url) = (folder.display(), format!("http://{}:2379", lab.v4(OUTSIDE)));
    let arguments = words(&format!(
        "--data-dir={root}/etcd --listen-client-urls={url} --advertise-client-urls={url}"
    ));
    lab.inside(OUTSIDE, || start("etcd", &arguments))
}

/// The `max-age` of a response tells which server has sent it.
fn start_server(lab: &Lab, node: u8, folder: &Path, certificate: &Certificate) -> Process {
    let (root, crt, key) = (
        folder.display(),
        certificate.certificate.display(),
        certificate.key.display(),
    );
    let arguments = words(&format!(
        "--etcd-servers=http://{}:2379 --advertise-address={} --tls-cert-file={crt} --tls-private-key-file={key} \
         --token-auth-file={root}/tokens.csv --authorization-mode=RBAC --service-account-issuer=https://kubernetes.test \
         --service-account-key-file={crt} --service-account-signing-key-file={key} --service-cluster-ip-range=10.96.0.0/16 \
         --strict-transport-security-directives=max-age={node}",
        lab.v4(OUTSIDE),
        lab.v4(node),
    ));
    lab.inside(node, || start("kube-apiserver", &arguments))
}

/// Starts a watch in a box, and returns it with the node of its server.
fn watch(lab: &Lab, number: u8) -> (Process, u8) {
    let url = format!(
        "https://{}:6443/api/v1/namespaces/default/configmaps?watch=1&resourceVersion=0",
        lab.v4(100)
    );
    let arguments = ["-siNk", "--noproxy", "*", "--oauth2-bearer", "admin", &url];
    let process = lab.inside(number, || Process::start("curl", arguments));
    let node = wait::until("the watch starts", || {
        let node = process
            .output()
            .iter()
            .find_map(|line| line.split_once("max-age=")?.1.trim().parse().ok());
        node.ok_or_else(|| process.tail())
    });
    (process, node)
}

#[test]
fn watches_of_living_api_servers_survive_a_power_cut() {
    let (mut lab, folder) = (
        Lab::start(&Setup::Plain),
        tempfile::tempdir().expect("a temporary directory"),
    );
    let address = lab.v4(100);
    let openssl = format!(
        "openssl req -x509 -nodes -days 2 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -subj /CN=kubernetes \
         -addext subjectAltName=IP:{address} -addext basicConstraints=critical,CA:FALSE -keyout $N.key -out $N.crt"
    );
    let certificate = Certificate::by_commands(folder.path(), "kubernetes", &openssl);
    std::fs::write(folder.path().join("tokens.csv"), "admin,admin,admin,system:masters\n").expect("a token file");
    let _etcd = start_etcd(&lab, folder.path());

    let [pool, expose] = &commands(&lab)[..] else {
        panic!("the guide has two commands")
    };
    lab.guideway(1, pool).expect("a pool");
    lab.guideway(1, &format!("{expose} --no-wait")).expect("a service");
    lab.settled(address);
    let mut servers = NODES.map(|node| start_server(&lab, node, folder.path(), &certificate));
    let kubectl = Kubectl::new(Path::new("/dev/null"));
    let login = format!(
        "--server=https://{address}:6443 --certificate-authority={} --token=admin",
        certificate.certificate.display()
    );
    let create = |lab: &Lab, number: u8, name: &str| {
        let line = format!("{login} --request-timeout=5s create configmap {name}");
        let created = wait::until("kubectl creates an object", || {
            lab.inside(number, || kubectl.run(&Vec::from_iter(line.split(' '))))
                .or_else(|error| {
                    if error.contains("already exists") {
                        Ok(error)
                    } else {
                        Err(error)
                    }
                })
        });
        assert!(created.contains(name), "{created}");
    };
    NODES
        .into_iter()
        .chain([OUTSIDE])
        .for_each(|number| create(&lab, number, &format!("before-{number}")));

    let (victim, _) = lab.settled(address);
    let mut watches = Vec::new();
    for (number, node) in others(victim)
        .into_iter()
        .chain([OUTSIDE])
        .flat_map(|number| others(victim).into_iter().map(move |node| (number, node)))
    {
        watches.push(wait::until("a watch reaches the server", || {
            match watch(&lab, number) {
                (process, reached) if reached == node => Ok(process),
                (_, reached) => Err(format!("from {number}, it has reached {reached} and not {node}")),
            }
        }));
    }
    lab.cut_power(victim);
    servers[usize::from(victim) - 1].end(Signal::KILL);
    for number in others(victim).into_iter().chain([OUTSIDE]) {
        let name = format!("after-{number}");
        create(&lab, number, &name);
        for watch in &watches {
            wait::until("the watch has the event", || {
                watch.tail().contains(&name).then_some(()).ok_or_else(|| watch.tail())
            });
        }
    }
    servers.iter().for_each(|server| server.signal(Signal::KILL));
}
