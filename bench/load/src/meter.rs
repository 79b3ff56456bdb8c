//! Clocks, CPU time of processes, and a latency histogram.
use crate::args::Args;

pub fn now_ns() -> u64 {
    clock(libc::CLOCK_MONOTONIC).unwrap()
}

fn clock(id: libc::clockid_t) -> Option<u64> {
    let mut ts = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    if unsafe { libc::clock_gettime(id, &mut ts) } != 0 {
        return None;
    }
    Some(ts.tv_sec as u64 * 1_000_000_000 + ts.tv_nsec as u64)
}

/// CPU time (user+system, all threads, exited ones too) of another process, in ns:
/// the kernel's per-process CPU clock, the same sum as utime+stime in /proc/PID/stat but not
/// rounded to 10 ms.
pub fn proc_cpu_ns(pid: i32) -> u64 {
    clock((!pid << 3) | 2).unwrap_or(0)
}

/// The same from /proc/PID/stat, in clock ticks (10 ms), kept as a cross-check.
pub fn proc_ticks(pid: i32) -> u64 {
    let s = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let Some(i) = s.rfind(')') else { return 0 };
    let f: Vec<&str> = s[i + 2..].split(' ').collect();
    f.get(11).and_then(|x| x.parse::<u64>().ok()).unwrap_or(0)
        + f.get(12).and_then(|x| x.parse::<u64>().ok()).unwrap_or(0)
}

/// (busy, steal) of the whole machine, in clock ticks.
fn sys_ticks() -> (u64, u64) {
    let s = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let v: Vec<u64> = s
        .lines()
        .next()
        .unwrap_or("")
        .split_whitespace()
        .skip(1)
        .map(|x| x.parse().unwrap_or(0))
        .collect();
    if v.len() < 8 {
        return (0, 0);
    }
    (v[0] + v[1] + v[2] + v[5] + v[6], v[7])
}

/// Measures wall time and CPU time of the proxy, the backends, this process and the machine
/// over exactly the same window as the counted work.
pub struct Meter {
    proxy: Vec<i32>,
    backend: Vec<i32>,
    t0: u64,
    p0: u64,
    pt0: u64,
    b0: u64,
    s0: u64,
    y0: (u64, u64),
}

fn self_cpu() -> u64 {
    clock(libc::CLOCK_PROCESS_CPUTIME_ID).unwrap_or(0)
}

impl Meter {
    pub fn start(a: &Args) -> Meter {
        let proxy = a.pids("pid-proxy");
        let backend = a.pids("pid-backend");
        Meter {
            p0: proxy.iter().map(|&p| proc_cpu_ns(p)).sum(),
            pt0: proxy.iter().map(|&p| proc_ticks(p)).sum(),
            b0: backend.iter().map(|&p| proc_cpu_ns(p)).sum(),
            s0: self_cpu(),
            y0: sys_ticks(),
            t0: now_ns(),
            proxy,
            backend,
        }
    }
    /// JSON fields (no braces).
    pub fn stop(&self) -> (f64, String) {
        let wall = (now_ns() - self.t0) as f64 / 1e9;
        let p: u64 = self.proxy.iter().map(|&p| proc_cpu_ns(p)).sum();
        let pt: u64 = self.proxy.iter().map(|&p| proc_ticks(p)).sum();
        let b: u64 = self.backend.iter().map(|&p| proc_cpu_ns(p)).sum();
        let y = sys_ticks();
        let s = format!(
            "\"wall_s\":{:.6},\"cpu_proxy_s\":{:.6},\"cpu_proxy_stat_s\":{:.2},\"cpu_backend_s\":{:.6},\"cpu_client_s\":{:.6},\"cpu_machine_s\":{:.2},\"steal_s\":{:.2}",
            wall,
            p.saturating_sub(self.p0) as f64 / 1e9,
            pt.saturating_sub(self.pt0) as f64 / 100.0,
            b.saturating_sub(self.b0) as f64 / 1e9,
            (self_cpu() - self.s0) as f64 / 1e9,
            (y.0 - self.y0.0) as f64 / 100.0,
            (y.1 - self.y0.1) as f64 / 100.0,
        );
        (wall, s)
    }
}

/// Log-linear histogram of nanoseconds, 64 steps per doubling (error < 1.6 %).
pub struct Hist {
    b: Vec<u64>,
    pub n: u64,
    pub max: u64,
}
impl Hist {
    pub fn new() -> Hist {
        Hist {
            b: vec![0; 64 * 64],
            n: 0,
            max: 0,
        }
    }
    pub fn add(&mut self, v: u64) {
        let v1 = v.max(64);
        let e = 63 - v1.leading_zeros() as usize;
        let sub = ((v1 >> (e - 6)) & 63) as usize;
        self.b[(e - 6) * 64 + sub] += 1;
        self.n += 1;
        self.max = self.max.max(v);
    }
    pub fn q(&self, q: f64) -> f64 {
        if self.n == 0 {
            return 0.0;
        }
        let want = ((self.n as f64) * q).ceil().max(1.0) as u64;
        let mut c = 0;
        for (i, &x) in self.b.iter().enumerate() {
            c += x;
            if c >= want {
                let e = i / 64 + 6;
                return ((64 + (i % 64) as u64) << (e - 6)) as f64 / 1000.0;
            }
        }
        self.max as f64 / 1000.0
    }
    /// JSON fields (no braces), microseconds.
    pub fn json(&self) -> String {
        format!(
            "\"p50_us\":{:.1},\"p99_us\":{:.1},\"p999_us\":{:.1},\"max_us\":{:.1}",
            self.q(0.5),
            self.q(0.99),
            self.q(0.999),
            self.max as f64 / 1000.0
        )
    }
}
