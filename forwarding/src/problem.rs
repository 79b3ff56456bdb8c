//! Faults of the host that impair kernel forwarding or second chances.

/// The cause of a fault. `docs/runbook.md` has the remedies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum HostProblem {
    /// The node needs the program and has the capabilities, but cannot load it.
    ProgramNotLoaded,
    /// The program is loaded, but a filter or a map cannot be written.
    ProgramNotAttached,
    /// The routing rule or a route for second chances cannot be added.
    SecondChanceUnavailable,
    /// A NIC merges received segments into packets that cannot be forwarded.
    LargeReceiveOffload,
    /// Another tc program keeps packets from this one.
    ProgramBypassed,
    /// A peer's replication records do not arrive.
    RecordsLost,
}

impl HostProblem {
    pub(crate) const ALL: [HostProblem; 6] = [
        HostProblem::ProgramNotLoaded,
        HostProblem::ProgramNotAttached,
        HostProblem::SecondChanceUnavailable,
        HostProblem::LargeReceiveOffload,
        HostProblem::ProgramBypassed,
        HostProblem::RecordsLost,
    ];

    /// Its name in the API and in metrics.
    pub fn reason(self) -> &'static str {
        match self {
            HostProblem::ProgramNotLoaded => "ProgramNotLoaded",
            HostProblem::ProgramNotAttached => "ProgramNotAttached",
            HostProblem::SecondChanceUnavailable => "SecondChanceUnavailable",
            HostProblem::LargeReceiveOffload => "LargeReceiveOffload",
            HostProblem::ProgramBypassed => "ProgramBypassed",
            HostProblem::RecordsLost => "RecordsLost",
        }
    }
}
