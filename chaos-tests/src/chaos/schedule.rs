//! What is changed and broken, in which order: drawn from a seed, so that a run can be repeated.

use crate::random::Random;

/// Endpoints there are; the set has some of them.
pub(super) const ENDPOINTS: u8 = 8;

/// Endpoints that stay in the set at least.
const FEWEST: usize = 3;

/// A change of the set of endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// One that was not in it is.
    Add(usize),
    /// One is no more.
    Remove(usize),
    /// One has another weight.
    Weigh(usize, u32),
    /// The set is what it was before the last change.
    RollBack,
}

/// A drain of an endpoint, which begins or is cancelled while nothing else happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drain {
    /// It begins.
    Begin(usize),
    /// It is cancelled.
    Cancel(usize),
}

/// What is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// `kill -9`.
    Kill,
    /// SIGSTOP until the others have noticed, then SIGCONT.
    Freeze,
    /// No packet passes between the node and the others; of five nodes, between two and the others.
    CutOff,
    /// The node hears nothing of what the others send; they hear it. Of five nodes, two.
    Deaf,
    /// A fifth of the packets between the node and the others is lost.
    Loss,
    /// Every packet to and from the node takes its time, those of clients and endpoints too.
    Distance,
    /// Its power fails, and its disk keeps a part of what was not synced.
    PowerCut,
    /// Every sync of its disk takes long.
    SlowDisk,
    /// Its disk is full.
    FullDisk,
    /// Its wall clock jumps by minutes, and back in the end.
    Clock,
    /// Every node is ended and started again, one after the other.
    Rolling,
    /// It is lost for good: removed, and made a member again with an empty disk.
    Replace,
    /// It is dead for so many writes that it is sent a snapshot.
    LeftBehind,
}

/// Who is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// The node that leads at that moment.
    Leader,
    /// One of the others: the first, or the last.
    Follower(usize),
}

/// Which comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// The change.
    ChangeFirst,
    /// The fault.
    FaultFirst,
}

/// Flows that go through other living nodes and come back, as under ECMP. Meanwhile an endpoint is drained past its deadline, and
/// the drain is cancelled before the nodes have closed all of its flows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Detour {
    /// How many nodes further each flow goes.
    pub shift: usize,
    /// The endpoint that is drained.
    pub endpoint: usize,
}

/// One step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// What is drained before anything else.
    pub drain: Option<Drain>,
    /// Where flows go when everything else is over.
    pub detour: Option<Detour>,
    /// What is changed.
    pub change: Option<Change>,
    /// What is broken.
    pub fault: Option<(Fault, Victim)>,
    /// Which of the two comes first.
    pub order: Order,
}

/// Draws steps; knows the set as its own steps have made it.
#[derive(Clone, Debug)]
pub struct Schedule {
    random: Random,
    /// Draws drains: what else is drawn does not depend on them.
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
    /// Those of processes and of the network.
    pub const PLAIN: [Fault; 5] = [Fault::Kill, Fault::Freeze, Fault::CutOff, Fault::Deaf, Fault::Loss];

    /// All of them.
    pub const ALL: [Fault; 13] = [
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
    ];

    /// As a report names it.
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
        }
    }

    /// Whether the node serves nobody while it lasts.
    pub(super) fn silences(self) -> bool {
        matches!(
            self,
            Fault::Kill | Fault::Freeze | Fault::PowerCut | Fault::Replace | Fault::LeftBehind
        )
    }

    /// Whether the node's process dies, and its TCP sessions with it.
    pub(super) fn kills(self) -> bool {
        self.silences() && self != Fault::Freeze
    }

    /// Whether the others must come to count the node as down.
    pub(super) fn is_noticed(self) -> bool {
        matches!(
            self,
            Fault::Kill | Fault::Freeze | Fault::CutOff | Fault::Deaf | Fault::PowerCut | Fault::LeftBehind
        )
    }
}

impl Schedule {
    /// Of a seed, with these faults.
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
        kinds.extend((inside.len() > FEWEST).then_some(1));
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

    /// One step of three begins a drain, or ends the one there is; never of an endpoint that is changed at the same time.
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

    /// Every fifth step has one, never with the endpoint that is drained already.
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

    /// The next step, as made: [`Schedule::set`] is the set after it.
    fn next(&mut self) -> Option<Step> {
        // Of ten: six have both, two a change alone, two a fault alone.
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
    fn a_seed_draws_the_same_steps_every_time_and_another_seed_others() {
        let drawn = |seed| Schedule::new(seed, &Fault::PLAIN).take(50).collect::<Vec<Step>>();
        assert_eq!(drawn(1), drawn(1));
        assert_ne!(drawn(1), drawn(2));
    }

    #[test]
    fn sets_have_endpoints_and_every_kind_of_step_comes() {
        let mut schedule = Schedule::new(7, &Fault::ALL);
        let mut faults = std::collections::BTreeSet::new();
        let mut drains = 0;
        for _ in 0..500 {
            let step = schedule.next().expect("it has no end");
            faults.extend(step.fault.map(|(fault, _)| fault));
            drains += usize::from(step.drain.is_some());
            assert!(step.change.is_some() || step.fault.is_some());
            let numbers: std::collections::BTreeSet<usize> = schedule.set().iter().map(|(number, _)| *number).collect();
            assert_eq!(numbers.len(), schedule.set().len(), "each once: {:?}", schedule.set());
            assert!((FEWEST..=usize::from(ENDPOINTS)).contains(&numbers.len()));
            assert!(schedule.set().iter().all(|(_, weight)| (1..=4).contains(weight)));
        }
        assert_eq!(faults.len(), Fault::ALL.len());
        assert!((100..250).contains(&drains), "{drains}");
    }
}
