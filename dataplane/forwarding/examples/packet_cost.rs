//! Prints the BPF program's time per packet, as a Markdown table. Needs root.
//!
//! An argument names the `forward.o` of another build to compare with. Both are loaded with the capabilities of the systemd unit,
//! and take turns. Each `BPF_PROG_TEST_RUN` repeats one packet, so that the system call does not count. A repeat gets the output of the
//! one before, which is why NAT flows translate every tuple to itself, and why the TTL limits the repeats. A TCP segment has one byte,
//! because a longer one that repeats is a retransmission, which leaves the fast path.

#[path = "../src"]
#[expect(dead_code, reason = "the forwarder uses the rest")]
mod library {
    pub(crate) mod abi;
}
#[path = "../tests/bed/frames.rs"]
#[expect(dead_code, reason = "the tests use the rest")]
mod frames;

use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::{env, fs};

use aya::maps::{Array, HashMap};
use aya::programs::{SchedClassifier, TestRun as _, TestRunOptions};
use aya::{Ebpf, EbpfLoader};
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use self::library::abi::{self, Code, Hop, Mapping, Operation, TCP, Tuple, UDP, mode};

const FLOWS: u16 = 1000;
const CALLS: u16 = 4 * FLOWS;
const REPEATS: u32 = 250;
const ETHERNET_HEADER: usize = 14;
const PASS: i32 = -1;
const REDIRECT: i32 = 7;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

struct Case {
    title: &'static str,
    server: &'static str,
    protocol: u8,
    /// `None` for a packet without a flow.
    mode: Option<u8>,
    is_reply: bool,
}

const NAT: Case = Case {
    title: "established, NAT",
    server: "198.18.0.1:5000",
    protocol: TCP,
    mode: Some(mode::NAT),
    is_reply: false,
};

const CASES: [Case; 6] = [
    NAT,
    Case {
        title: "established, NAT, reply",
        is_reply: true,
        ..NAT
    },
    Case {
        title: "established, NAT, UDP",
        protocol: UDP,
        ..NAT
    },
    Case {
        title: "established, NAT, IPv6",
        server: "[2001:db8::1]:5000",
        ..NAT
    },
    Case {
        title: "established, DirectReturn",
        server: "198.18.0.2:5000",
        mode: Some(mode::DIRECT_RETURN),
        ..NAT
    },
    Case {
        title: "other traffic",
        server: "198.18.0.3:22",
        mode: None,
        ..NAT
    },
];

impl Case {
    /// The client and the server of a flow.
    fn ends(&self, flow: u16) -> Result<(SocketAddr, SocketAddr)> {
        let server: SocketAddr = self.server.parse()?;
        let client: IpAddr = if server.is_ipv4() { "10.0.0.1" } else { "2001:db8:9::1" }.parse()?;
        Ok((SocketAddr::new(client, 10_000 + flow), server))
    }

    fn frame(&self, flow: u16, is_reply: bool) -> Result<Vec<u8>> {
        let (client, server) = self.ends(flow)?;
        let (from, to) = if is_reply { (server, client) } else { (client, server) };
        Ok(match self.protocol {
            TCP => frames::tcp((from, to, u8::MAX), "", (1, Some(1)), &[0]),
            _ => frames::udp((from, to, u8::MAX), &[0; 64]),
        })
    }
}

struct Program {
    object: Ebpf,
}

impl Program {
    fn load(path: &str) -> Result<Program> {
        let mut loader = EbpfLoader::new();
        for (name, entries) in [("flows", 1 << 18), ("timings", 1 << 18), ("flow_index", 1 << 19)] {
            loader.map_max_entries(name, entries);
        }
        let mut object = loader.load(&fs::read(path)?)?;
        for name in ["forward", "control"] {
            <&mut SchedClassifier>::try_from(object.program_mut(name).ok_or(name)?)?.load()?;
        }
        let config = abi::Config {
            index_key: std::array::from_fn(|index| RandomState::new().hash_one(index)),
            lease_until: i64::MAX / 2,
            min_mtu: 1500,
            ..abi::Config::default()
        };
        Array::try_from(object.take_map(".data.config").ok_or("config")?)?.set(0, &config, 0)?;
        Ok(Program { object })
    }

    /// The last action, and the mean time in nanoseconds.
    fn run(&mut self, name: &'static str, frame: &[u8], repeat: u32) -> Result<(i32, f64)> {
        let program: &mut SchedClassifier = self.object.program_mut(name).ok_or(name)?.try_into()?;
        let result = program.test_run(TestRunOptions {
            data_in: Some(frame),
            repeat,
            ..TestRunOptions::default()
        })?;
        Ok((result.return_value.cast_signed(), result.duration.as_secs_f64() * 1e9))
    }

    fn install(&mut self, case: &Case, flow: u16) -> Result<()> {
        let (Some(mode), (client, server)) = (case.mode, case.ends(flow)?) else {
            return Ok(());
        };
        let mut hops = HashMap::<_, abi::Address, Hop>::try_from(self.object.map_mut("hops").ok_or("hops")?)?;
        hops.insert(&abi::address(server.ip()), &Hop::new(2, Some(server.ip())), 0)?;
        let tuple = if case.protocol == TCP { Tuple::tcp } else { Tuple::udp };
        let operation = Operation {
            code: Code::Install as u32,
            slot: 0,
            mapping: Mapping {
                client: tuple(client, server),
                reply: tuple(server, client),
                id: u64::from(flow),
                mode,
                ..Mapping::default()
            },
        };
        self.run(
            "control",
            &[&[0; ETHERNET_HEADER], bytemuck::bytes_of(&operation)].concat(),
            1,
        )?;
        self.run("forward", &case.frame(flow, false)?, 3).map(drop)
    }

    fn time(&mut self, case: &Case, flow: u16) -> Result<f64> {
        let (action, time) = self.run("forward", &case.frame(flow, case.is_reply)?, REPEATS)?;
        if action != case.mode.map_or(PASS, |_| REDIRECT) {
            return Err(format!("{}: the action was {action}", case.title).into());
        }
        // The program skips every other repeat of a packet that it has passed. That takes at least as long as a frame that is not IP.
        match action == PASS {
            true => Ok(2.0 * time - self.time_without_work()?),
            false => Ok(time),
        }
    }

    fn time_without_work(&mut self) -> Result<f64> {
        Ok(self.run("forward", &[0; 60], REPEATS)?.1)
    }
}

/// Prints the median of each program, and that of the ratios of the first to the last.
fn measure(title: &str, programs: &mut [Program], time: impl Fn(&mut Program, u16) -> Result<f64>) -> Result<()> {
    let mut columns = vec![Vec::new(); programs.len() + 1];
    for call in 0..CALLS {
        let mut times: Vec<f64> =
            (programs.iter_mut().map(|program| time(program, call % FLOWS))).collect::<Result<_>>()?;
        times.push(times[0] / times[times.len() - 1]);
        columns
            .iter_mut()
            .zip(times)
            .for_each(|(column, time)| column.push(time));
    }
    let medians = columns.into_iter().map(|mut column| {
        column.sort_by(f64::total_cmp);
        column[column.len() / 2]
    });
    match medians.collect::<Vec<f64>>()[..] {
        [own, baseline, ratio] => writeln!(io::stdout(), "| {title} | {own:.0} | {baseline:.0} | {ratio:.2} |")?,
        [own, ..] => writeln!(io::stdout(), "| {title} | {own:.0} | | |")?,
        [] => {}
    }
    Ok(())
}

fn main() -> Result<()> {
    let mut sets = capabilities(None)?;
    sets.effective &= CapabilitySet::BPF | CapabilitySet::NET_ADMIN;
    set_capabilities(None, sets)?;
    let mut programs = vec![Program::load(concat!(env!("CARGO_MANIFEST_DIR"), "/bpf/forward.o"))?];
    programs.extend(env::args().nth(1).map(|path| Program::load(&path)).transpose()?);
    writeln!(io::stdout(), "| packet | ns | baseline | ratio |\n|---|---:|---:|---:|")?;
    for case in &CASES {
        for program in &mut programs {
            (0..FLOWS).try_for_each(|flow| program.install(case, flow))?;
        }
        measure(case.title, &mut programs, |program, flow| program.time(case, flow))?;
    }
    measure("not IP: the cost of the measurement", &mut programs, |program, _| {
        program.time_without_work()
    })
}
