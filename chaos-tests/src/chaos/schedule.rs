//! The seeded, repeatable schedule of changes and faults.

use crate::random::Random;

/// Running endpoints; the pool has a subset.
pub(super) const ENDPOINTS: u8 = 8;

/// The minimum pool size.
const MIN_POOL_SIZE: usize = 3;

/// A change of the set of endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds an endpoint.
    Add(usize),
    /// Removes an endpoint.
    Remove(usize),
    /// Sets an endpoint's weight.
    Weigh(usize, u32),
    /// Reverts the last change.
    RollBack,
}

/// Starts or cancels an endpoint's drain, between faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drain {
    /// Starts the drain.
    Begin(usize),
    /// Cancels the drain.
    Cancel(usize),
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// `kill -9`.
    Kill,
    /// SIGSTOP until the others have noticed, then SIGCONT.
    Freeze,
    /// A network partition of one node, or two of five.
    CutOff,
    /// A one-way partition: one node, or two of five, receives nothing from the others.
    Deaf,
    /// A fifth of the packets between the node and the others is lost.
    Loss,
    /// Latency on all the node's packets, including client and endpoint traffic.
    Distance,
    /// A power cut, which loses a random part of the unsynced data.
    PowerCut,
    /// Every sync is delayed.
    SlowDisk,
    /// The disk is full.
    FullDisk,
    /// The wall clock jumps by minutes, and returns.
    Clock,
    /// A rolling restart of all nodes.
    Rolling,
    /// The node is killed, removed, and rejoins with an empty disk.
    Replace,
    /// The node is down for so many writes that it needs a snapshot.
    LeftBehind,
    /// The node is killed, and its disk is restored from a snapshot that lacks entries which it has acknowledged.
    RestoredDisk,
    /// The node loses power, and starts again without reaching any other.
    LoneStart,
}

/// The target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// The current leader.
    Leader,
    /// The follower with this index.
    Follower(usize),
}

/// The order of a step's change and fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// The change, then the fault.
    ChangeFirst,
    /// The fault, then the change.
    FaultFirst,
}

/// Flows that go through other living nodes and come back, as under ECMP. Meanwhile an endpoint is drained past its
/// deadline, and the drain is cancelled before the nodes have closed all of its flows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Detour {
    /// The flows of node `n` move to node `n + shift`.
    pub shift: usize,
    /// The endpoint that is drained.
    pub endpoint: usize,
}

/// One step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The drain action at the start of the step.
    pub drain: Option<Drain>,
    /// The reroute at the end of the step.
    pub detour: Option<Detour>,
    /// The endpoint change.
    pub change: Option<Change>,
    /// The fault and its target.
    pub fault: Option<(Fault, Victim)>,
    /// The order of change and fault.
    pub order: Order,
}

/// Generates steps, and tracks the resulting pool.
#[derive(Clone, Debug)]
pub struct Schedule {
    random: Random,
    /// A separate generator, so that drains do not affect the other choices.
    drains: Random,
    /// The same for detours.
    detours: Random,
    steps: u64,
    drained: Option<usize>,
    faults: &'static [Fault],
    set: Vec<(usize, u32)>,
    before: Option<Vec<(usize, u32)>>,
}

impl Fault {
    /// Process and network faults.
    pub const PLAIN: [Fault; 5] = [Fault::Kill, Fault::Freeze, Fault::CutOff, Fault::Deaf, Fault::Loss];

    /// Every fault.
    pub const ALL: [Fault; 15] = [
        Fault::Kill,
        Fault::Freeze,
        Fault::CutOff,
        Fault::Deaf,
        Fault::Loss,
        Fault::PowerCut,
        Fault::SlowDisk,
        Fault::FullDisk,
        Fault::Clock,
        Fault::Rolling,
        Fault::Replace,
        Fault::LeftBehind,
        Fault::Distance,
        Fault::RestoredDisk,
        Fault::LoneStart,
    ];

    /// The name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Fault::Kill => "kill",
            Fault::Freeze => "freeze",
            Fault::CutOff => "cut-off",
            Fault::Deaf => "deaf",
            Fault::Loss => "loss",
            Fault::Distance => "distance",
            Fault::PowerCut => "power-cut",
            Fault::SlowDisk => "slow-disk",
            Fault::FullDisk => "full-disk",
            Fault::Clock => "clock",
            Fault::Rolling => "rolling",
            Fault::Replace => "replace",
            Fault::LeftBehind => "left-behind",
            Fault::RestoredDisk => "restored-disk",
            Fault::LoneStart => "lone-start",
        }
    }

    /// Whether the node gets no traffic during the fault.
    pub(super) fn silences(self) -> bool {
        matches!(
            self,
            Fault::Kill
                | Fault::Freeze
                | Fault::PowerCut
                | Fault::Replace
                | Fault::LeftBehind
                | Fault::RestoredDisk
                | Fault::LoneStart
        )
    }

    /// Whether the node's process dies, and its TCP sessions with it.
    pub(super) fn kills(self) -> bool {
        self.silences() && self != Fault::Freeze
    }

    /// Whether the other nodes must mark the node down.
    pub(super) fn is_noticed(self) -> bool {
        (self.silences() && self != Fault::Replace) || matches!(self, Fault::CutOff | Fault::Deaf)
    }
}

impl Schedule {
    /// Creates a schedule that picks from `faults`.
    pub fn new(seed: u64, faults: &'static [Fault]) -> Schedule {
        Schedule {
            random: Random::new(seed),
            drains: Random::new(!seed),
            detours: Random::new(seed.rotate_left(32)),
            steps: 0,
            drained: None,
            faults,
            set: (0..usize::from(ENDPOINTS) / 2).map(|number| (number, 1)).collect(),
            before: None,
        }
    }

    /// The endpoints in the set, each with its weight.
    pub fn set(&self) -> &[(usize, u32)] {
        &self.set
    }

    fn change(&mut self) -> Change {
        let all = 0..usize::from(ENDPOINTS);
        let (inside, outside): (Vec<usize>, Vec<usize>) = all.partition(|number| self.weight(*number).is_some());
        let mut kinds = vec![2];
        kinds.extend((!outside.is_empty()).then_some(0));
        kinds.extend((inside.len() > MIN_POOL_SIZE).then_some(1));
        kinds.extend(self.before.is_some().then_some(3));
        match self.random.of(&kinds) {
            0 => Change::Add(self.random.of(&outside)),
            1 => Change::Remove(self.random.of(&inside)),
            2 => {
                let number = self.random.of(&inside);
                let now = self.weight(number).unwrap_or_default();
                let others: Vec<u32> = (1..=4).filter(|weight| *weight != now).collect();
                Change::Weigh(number, self.random.of(&others))
            }
            _ => Change::RollBack,
        }
    }

    /// One step in three starts or cancels a drain. It never starts one for the endpoint that the step changes.
    fn drain(&mut self, change: Option<Change>) -> Option<Drain> {
        if self.drains.below(3) > 0 {
            return None;
        }
        if let Some(drained) = self.drained.take() {
            return Some(Drain::Cancel(drained));
        }
        let changed = match change {
            Some(Change::Add(number) | Change::Remove(number) | Change::Weigh(number, _)) => Some(number),
            Some(Change::RollBack) | None => None,
        };
        let numbers = self.set.iter().map(|(number, _)| *number);
        let others: Vec<usize> = numbers.filter(|number| Some(*number) != changed).collect();
        self.drained = Some(self.drains.of(&others));
        self.drained.map(Drain::Begin)
    }

    /// Every fifth step has a detour, with an endpoint that is not draining.
    fn detour(&mut self) -> Option<Detour> {
        self.steps += 1;
        if !self.steps.is_multiple_of(5) {
            return None;
        }
        let numbers = self.set.iter().map(|(number, _)| *number);
        let others: Vec<usize> = numbers.filter(|number| Some(*number) != self.drained).collect();
        Some(Detour {
            shift: self.detours.of(&[1, 2]),
            endpoint: self.detours.of(&others),
        })
    }

    fn weight(&self, number: usize) -> Option<u32> {
        let found = self.set.iter().find(|(other, _)| *other == number);
        found.map(|(_, weight)| *weight)
    }

    fn make(&mut self, change: Change) {
        let mut next = self.set.clone();
        match change {
            Change::Add(number) => next.push((number, 1)),
            Change::Remove(number) => next.retain(|(other, _)| *other != number),
            Change::Weigh(number, weight) => {
                let found = next.iter_mut().find(|(other, _)| *other == number);
                *found.map(|(_, now)| now).unwrap_or(&mut 0) = weight;
            }
            Change::RollBack => next = self.before.take().unwrap_or(next),
        }
        let now = std::mem::replace(&mut self.set, next);
        self.before = (change != Change::RollBack).then_some(now);
    }
}

impl Iterator for Schedule {
    type Item = Step;

    /// Generates a step, and applies its change to [`Schedule::set`].
    fn next(&mut self) -> Option<Step> {
        // 60 % change and fault, 20 % change only, 20 % fault only.
        let kind = self.random.below(10);
        let change = (kind < 8).then(|| self.change());
        let fault = (!(6..8).contains(&kind)).then(|| {
            let victims = [Victim::Leader, Victim::Follower(0), Victim::Follower(1)];
            (self.random.of(self.faults), self.random.of(&victims))
        });
        let drain = self.drain(change);
        if let Some(change) = change {
            self.make(change);
        }
        let mut order = self.random.of(&[Order::ChangeFirst, Order::FaultFirst]);
        if fault.is_some_and(|(fault, _)| fault == Fault::FullDisk) {
            // Nothing can be changed while a disk is full.
            order = Order::ChangeFirst;
        }
        Some(Step {
            drain,
            detour: self.detour(),
            change,
            fault,
            order,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_determines_the_steps() {
        let drawn = |seed| Schedule::new(seed, &Fault::PLAIN).take(50).collect::<Vec<Step>>();
        assert_eq!(drawn(1), drawn(1));
        assert_ne!(drawn(1), drawn(2));
    }

    #[test]
    fn steps_are_valid_and_cover_every_fault() {
        let mut schedule = Schedule::new(7, &Fault::ALL);
        let mut faults = std::collections::BTreeSet::new();
        let mut drains = 0;
        for _ in 0..500 {
            let step = schedule.next().expect("a schedule is infinite");
            faults.extend(step.fault.map(|(fault, _)| fault));
            drains += usize::from(step.drain.is_some());
            assert!(step.change.is_some() || step.fault.is_some());
            let numbers: std::collections::BTreeSet<usize> = schedule.set().iter().map(|(number, _)| *number).collect();
            assert_eq!(numbers.len(), schedule.set().len(), "each once: {:?}", schedule.set());
            assert!((MIN_POOL_SIZE..=usize::from(ENDPOINTS)).contains(&numbers.len()));
            assert!(schedule.set().iter().all(|(_, weight)| (1..=4).contains(weight)));
        }
        assert_eq!(faults.len(), Fault::ALL.len());
        assert!((100..250).contains(&drains), "{drains}");
    }
}
