//! Command-line arguments: a command, then `--key value` pairs.
use std::collections::HashMap;
use std::net::SocketAddrV4;

pub struct Args(HashMap<String, String>);
impl Args {
    pub fn parse() -> (String, Args) {
        let mut it = std::env::args().skip(1);
        let cmd = it.next().unwrap_or_default();
        let mut m = HashMap::new();
        while let Some(k) = it.next() {
            let k = k
                .strip_prefix("--")
                .unwrap_or_else(|| panic!("bad argument {k}"))
                .to_string();
            m.insert(k, it.next().expect("value"));
        }
        (cmd, Args(m))
    }
    pub fn opt(&self, k: &str) -> Option<&str> {
        self.0.get(k).map(|s| s.as_str())
    }
    pub fn s(&self, k: &str) -> &str {
        self.opt(k).unwrap_or_else(|| panic!("--{k} is needed"))
    }
    pub fn n(&self, k: &str, d: f64) -> f64 {
        self.opt(k).map(|s| s.parse().unwrap()).unwrap_or(d)
    }
    pub fn addr(&self, k: &str) -> SocketAddrV4 {
        self.s(k).parse().unwrap()
    }
    pub fn pids(&self, k: &str) -> Vec<i32> {
        self.opt(k)
            .unwrap_or("")
            .split(',')
            .filter_map(|x| x.parse().ok())
            .collect()
    }
}
