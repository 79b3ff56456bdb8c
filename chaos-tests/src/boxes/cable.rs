//! A long cable between a box and the switch, since not every kernel can hold packets back by itself.

use std::path::Path;

use guideway_netns::Namespace;

use crate::process::Process;
use crate::{program, wait};

const SOURCE: &str = include_str!("cable.c");

/// While it lives, packets take their time between a box and all others. Dropping it plugs the box into the switch again.
#[derive(Debug)]
pub(super) struct Cable {
    switch: String,
    bridge: &'static str,
    pub(super) port: String,
    /// Carries the packets.
    carrier: Option<Process>,
}

impl Cable {
    /// Puts it between `port` and `bridge` in the namespace `switch`; connections live on. `folder` is for the program.
    pub(super) fn lay(switch: &Namespace, (bridge, port): (&'static str, &str), folder: &Path, delay_ms: u32) -> Cable {
        let (source, carrier) = (folder.join("cable.c"), folder.join("cable"));
        if !carrier.exists() {
            std::fs::write(&source, SOURCE).expect("a file can be written");
            program::must(
                program::command("cc")
                    .args(["-std=gnu23", "-O1", "-o"])
                    .arg(&carrier)
                    .arg(source),
            );
        }
        let (carrier, delay) = (carrier.display().to_string(), delay_ms.to_string());
        // The two taps, and the bridge that joins the port to the near one.
        let names = ["near", "far", "join"].map(|name| format!("{name}-{port}"));
        let [near, far, joint] = names.each_ref().map(String::as_str);
        let carrier = Process::start("ip", ["netns", "exec", switch.name(), &carrier, near, far, &delay]);
        wait::until("the cable is there", || {
            let is_ready = carrier.output().iter().any(|line| line == "ready");
            is_ready.then_some(()).ok_or_else(|| carrier.tail())
        });
        switch.run(&format!(
            "ip link add {joint} up type bridge; ip link set {near} master {joint} up
             ip link set {far} master {bridge} up; ip link set {port} master {joint}"
        ));
        Cable {
            switch: switch.name().to_owned(),
            bridge,
            port: port.to_owned(),
            carrier: Some(carrier),
        }
    }
}

impl Drop for Cable {
    fn drop(&mut self) {
        let switch = &self.switch;
        let back = ["-n", switch, "link", "set", &self.port, "master", self.bridge];
        // The boxes may have gone first.
        drop(program::run(program::command("ip").args(back)));
        self.carrier = None;
        drop(program::run(program::command("ip").args([
            "-n",
            switch,
            "link",
            "del",
            &format!("join-{}", self.port),
        ])));
    }
}
