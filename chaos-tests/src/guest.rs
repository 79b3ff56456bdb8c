//! A Debian machine under QEMU, with a distribution kernel, systemd as PID 1, and the package of this build installed.
//!
//! Its NICs are taps in the network namespace of a lab's switch, so it has no way out. Emulation is the default, because nested KVM
//! hangs on some hosts; `GUEST_ACCEL=kvm` selects KVM.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::boxes::Boxes;
use crate::process::Process;
use crate::{binary, program, repository, wait};

/// The limit for booting and for each command.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Never add `mitigations=off`: it also disables checks of the BPF verifier that users have.
///
/// With ASLR, which `norandmaps` turns off, QEMU translates every command's code again and fills its translation cache.
const KERNEL_ARGUMENTS: &str = "quiet panic=-1 net.ifnames=0 cryptomgr.notests no_timer_check nopti nokaslr \
    norandmaps spectre_v2=off init_on_alloc=0 systemd.unit=agent.service";

/// Emulation with the largest translation cache. QEMU flushes a full cache, which stalls the guest long enough for a failover.
const EMULATION: &str = "tcg,tb-size=2048";

/// The hardware and kernel of a guest.
#[derive(Clone, Debug)]
pub struct Machine {
    /// `6.1` or `6.12`.
    pub kernel: &'static str,
    /// The directory with its kernel and root file system.
    pub image: String,
    /// The Debian package for an arm64 machine; `None` for x86-64 and the package of this build.
    pub arm64_package: Option<PathBuf>,
    /// Its CPUs.
    pub cpus: u8,
    /// The queues of each virtio NIC.
    pub queues: u8,
    /// Its NICs.
    pub nics: Vec<Nic>,
    /// Files that appear in `/root`.
    pub files: Vec<PathBuf>,
}

/// An emulated network card.
#[derive(Clone, Copy, Debug)]
pub struct Nic {
    /// Its name in the guest. The tap on the switch is `tap-NAME`.
    pub name: &'static str,
    /// The guest's driver: `virtio_net`, `e1000e` or `vmxnet3`.
    pub driver: &'static str,
}

/// A running guest. Dropping it ends QEMU.
#[derive(Debug)]
pub struct Guest {
    agent: Mutex<BufReader<UnixStream>>,
    qemu: Process,
    _directory: TempDir,
}

impl Machine {
    /// Two CPUs, and no NIC. Call it before entering a lab's network namespace, because it may download the kernel.
    ///
    /// On a slow host, a node that starts on one emulated CPU misses its heartbeats for minutes.
    pub fn new(kernel: &'static str) -> Machine {
        Machine::with_package(kernel, None)
    }

    /// Like [`Machine::new`], for arm64 and with one CPU.
    pub fn arm64(kernel: &'static str, package: PathBuf) -> Machine {
        Machine {
            cpus: 1,
            ..Machine::with_package(kernel, Some(package))
        }
    }

    fn with_package(kernel: &'static str, arm64_package: Option<PathBuf>) -> Machine {
        let architecture = if arm64_package.is_some() { "arm64" } else { "amd64" };
        let image = program::must(script("scripts/guest/image.sh").args([kernel, architecture]));
        Machine {
            kernel,
            image: image.trim().to_owned(),
            arm64_package,
            cpus: 2,
            queues: 1,
            nics: Vec::new(),
            files: Vec::new(),
        }
    }

    fn qemu_arguments(&self, directory: &Path) -> Vec<String> {
        let accelerator = std::env::var("GUEST_ACCEL").unwrap_or_else(|_| EMULATION.to_owned());
        let (cpus, image, directory) = (self.cpus, &self.image, directory.display());
        // The board `virt` has only one serial port, so the agent's is on a PCI card.
        let (board, console, port) = match self.arm64_package {
            Some(_) => (
                "aarch64 -machine virt -cpu neoverse-n1",
                "ttyAMA0",
                ("-device", "pci-serial-2x,chardev2=agent"),
            ),
            None => ("x86_64 -cpu max,la57=off", "ttyS0", ("-serial", "chardev:agent")),
        };
        let mut options = vec![
            ("-accel", accelerator),
            ("-smp", cpus.to_string()),
            ("-kernel", format!("{image}/vmlinuz")),
            ("-initrd", format!("{image}/initrd")),
            ("-append", format!("console={console} {KERNEL_ARGUMENTS}")),
            (
                "-drive",
                format!("file={image}/root.ext4,format=raw,if=virtio,snapshot=on"),
            ),
            ("-drive", format!("file={directory}/files.tar,format=raw,if=virtio")),
            ("-serial", "stdio".to_owned()),
            ("-chardev", format!("socket,id=agent,path={directory}/agent")),
            (port.0, port.1.to_owned()),
        ];
        for (index, Nic { name, driver }) in self.nics.iter().enumerate() {
            let (device, queues) = match *driver {
                "virtio_net" => (
                    format!(
                        "virtio-net-pci,mq=on,vectors={},speed=1000,duplex=full",
                        2 * self.queues + 2
                    ),
                    self.queues,
                ),
                other => (other.to_owned(), 1),
            };
            options.extend([
                (
                    "-netdev",
                    format!("tap,id={name},ifname=tap-{name},script=no,downscript=no,queues={queues}"),
                ),
                ("-device", format!("{device},netdev={name},romfile=,mac={}", mac(index))),
            ]);
        }
        let fixed = format!("qemu-system-{board} -nodefaults -no-reboot -display none -m 2G");
        let options = options.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
        fixed.split(' ').map(str::to_owned).chain(options).collect()
    }
}

impl Guest {
    /// Boots a machine and installs the package. Its NICs and their taps are down.
    pub fn boot(boxes: &Boxes, machine: &Machine) -> Guest {
        let directory = tempfile::tempdir().expect("a temporary directory");
        pack_files(directory.path(), machine);
        let listener = UnixListener::bind(directory.path().join("agent")).expect("a new socket");
        listener.set_nonblocking(true).expect("a socket option");
        let qemu = boxes.start_on_switch(machine.qemu_arguments(directory.path()));
        let (agent, _) = wait::until("QEMU starts", || listener.accept().map_err(|_| qemu.tail()));
        agent.set_read_timeout(Some(TIMEOUT)).expect("a socket option");
        let mut agent = BufReader::new(agent);
        read_response(&mut agent).unwrap_or_else(|error| panic!("the guest did not boot: {error}\n{}", qemu.tail()));
        let guest = Guest {
            agent: Mutex::new(agent),
            qemu,
            _directory: directory,
        };
        let system = guest.must("echo $(</proc/1/comm) $(uname -r)");
        assert!(system.starts_with(&format!("systemd {}.", machine.kernel)), "{system}");
        for (index, Nic { name, driver }) in machine.nics.iter().enumerate() {
            guest.must(&format!(
                "modprobe {driver}; cd /sys/class/net; file=$(grep -l {} */address); ip link set ${{file%/*}} name {name}",
                mac(index)
            ));
        }
        guest.must("cd /root; tar -xf /dev/vdb; dpkg --force-unsafe-io --install guideway_*.deb");
        guest
    }

    /// Runs shell commands as root, and returns standard output and standard error.
    pub fn run(&self, lines: &str) -> Result<String, String> {
        let mut agent = self.agent.lock().unwrap_or_else(PoisonError::into_inner);
        writeln!(agent.get_mut(), "{}", BASE64_STANDARD.encode(lines)).map_err(|error| error.to_string())?;
        read_response(&mut *agent).map_err(|error| format!("{lines}: {error}"))
    }

    /// [`Guest::run`]; panics if a command fails.
    #[track_caller]
    pub fn must(&self, lines: &str) -> String {
        self.run(lines)
            .unwrap_or_else(|error| panic!("guest: {error}\n{}", self.log()))
    }

    /// The end of the console's output and of the node's log.
    pub fn log(&self) -> String {
        let journal = self.run("journalctl --unit guideway --lines 40 --output cat --no-pager");
        format!("{}\n{}", self.qemu.tail(), journal.unwrap_or_else(|error| error))
    }

    /// Stops the machine at once.
    pub fn cut_power(mut self) {
        self.qemu.end(Signal::KILL);
    }
}

/// Not `program::command`: apt may need a proxy, and the first download takes long.
fn script(path: &str) -> Command {
    Command::new(repository::root().join(path))
}

fn mac(index: usize) -> String {
    format!("52:54:00:00:00:{:02x}", index + 1)
}

/// Writes `files.tar`, with the package and further files.
fn pack_files(directory: &Path, machine: &Machine) {
    let package = (machine.arm64_package.clone()).unwrap_or_else(|| build_package(directory));
    let mut tar = program::command("tar");
    tar.args(["--transform", "s#.*/##", "-cf"])
        .arg(directory.join("files.tar"));
    program::must(tar.arg(package).args(&machine.files));
}

fn build_package(directory: &Path) -> PathBuf {
    let mut package = script("scripts/package.sh");
    package
        .env("GUIDEWAY_BINARY", binary::guideway())
        .env("DEBEMAIL", "test@example.com")
        .env("PACKAGE_FORMATS", "deb")
        .env("PACKAGE_DIR", directory);
    let built = program::must(package.env("PACKAGE_GZIP_LEVEL", "1"));
    built.lines().next().expect("the package's path").into()
}

fn read_response(agent: &mut impl BufRead) -> Result<String, String> {
    let mut line = String::new();
    agent.read_line(&mut line).map_err(|error| error.to_string())?;
    let (code, output) = line.split_once(' ').ok_or("the guest has stopped")?;
    let output = BASE64_STANDARD
        .decode(output.trim())
        .map_err(|error| format!("{line:?}: {error}"))?;
    let output = String::from_utf8_lossy(&output).into_owned();
    if code == "0" {
        Ok(output)
    } else {
        Err(format!("exit code {code}: {output}"))
    }
}
