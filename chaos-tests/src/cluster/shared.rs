//! Cases without a fault share a cluster. Each has a namespace, a directory, and addresses for its endpoints and clients.

use std::sync::atomic::{AtomicU32, Ordering};

use super::Cluster;
use crate::member::Launch;
use crate::scenario::{self, Case, Fixture};
use crate::{manifest, namespace};

impl Cluster {
    /// A case that gets a view of the cluster. The view has no processes to kill.
    pub fn case<C: Fn(&Cluster) + Send + Sync + 'static>(case: C) -> Case<Cluster> {
        static CASES: AtomicU32 = AtomicU32::new(0);
        Case::named(scenario::name_of::<C>(), move |cluster: &Cluster| {
            let name = format!("case-{}", CASES.fetch_add(1, Ordering::Relaxed));
            let object = manifest::namespace(&name);
            cluster.api(0).apply(&object);
            namespace::enter(&name);
            case(&cluster.view(name));
            cluster.api(0).delete(&object);
        })
    }

    /// The namespace of a view.
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    fn view(&self, namespace: String) -> Cluster {
        let directory = self.directory.join(&namespace);
        std::fs::create_dir(&directory).expect("the directory is writable");
        let mut view = Cluster::empty(&directory, self.addresses.claim_another(), None, Launch::default());
        view.kubeconfig.clone_from(&self.kubeconfig);
        view.nodes.clone_from(&self.nodes);
        view.namespace = Some(namespace);
        view
    }
}

impl Fixture for Cluster {
    type Snapshot = ();

    fn snapshot(&self) {}

    /// Each case has deleted its namespace.
    fn restore(&mut self, (): &()) {}

    fn diagnostics(&self) -> String {
        self.output()
    }
}
