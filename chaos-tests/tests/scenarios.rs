//! The labs and clusters that tests share. The cases are in the files of their promises; add one here before you start another lab.

mod checked_servers;
mod floating;
mod forwarding;
mod power_cuts;
mod real_servers;
mod shared_cluster;
mod whole_cluster;
mod writers;
