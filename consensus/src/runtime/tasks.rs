//! Spawns tasks and reports their panics.

use std::future::Future;

use tokio::sync::watch;
use tokio::task::JoinSet;

/// A set of named tasks.
pub(crate) struct Tasks {
    pub(crate) running: JoinSet<()>,
    panicked: watch::Sender<Option<&'static str>>,
}

impl Tasks {
    /// The name of a task that panics is sent to `panicked`.
    pub(crate) fn new(panicked: watch::Sender<Option<&'static str>>) -> Tasks {
        Tasks {
            running: JoinSet::new(),
            panicked,
        }
    }

    pub(crate) fn spawn(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let guard = PanicGuard {
            name,
            panicked: self.panicked.clone(),
        };
        self.running.spawn(async move {
            let _guard = guard;
            task.await;
        });
    }
}

/// Reports the task if it is dropped during a panic.
struct PanicGuard {
    name: &'static str,
    panicked: watch::Sender<Option<&'static str>>,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(task = self.name, "a consensus task panicked");
            self.panicked.send_replace(Some(self.name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn task_panic_is_reported() {
        let panicked = watch::Sender::new(None);
        let mut tasks = Tasks::new(panicked.clone());
        tasks.spawn("ends", async {});
        tasks.running.join_next().await;
        assert_eq!(*panicked.borrow(), None);
        tasks.spawn("panics", async { panic!("on purpose") });
        tasks.running.join_next().await;
        assert_eq!(*panicked.borrow(), Some("panics"));
    }
}
