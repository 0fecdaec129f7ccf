//! Breadth-first search over every order of events, so the first violation found has a shortest trace.

use std::collections::HashMap;
use std::collections::VecDeque;
use std::fmt::{Debug, Write};
use std::hash::{BuildHasherDefault, Hash, Hasher};

/// A state machine to search.
pub(crate) trait Model {
    type State: Hash;
    type Action: Copy + Debug;
    fn first(&self) -> Self::State;
    fn actions(&self, state: &Self::State, out: &mut Vec<Self::Action>);
    /// Whether this is a goal state. One must stay reachable from every state.
    fn is_goal(&self, state: &Self::State) -> bool;
    /// The state after `action`, or `None` if it is impossible or changes nothing. An error names a violated property.
    fn after(&self, state: &Self::State, action: Self::Action) -> Result<Option<Self::State>, &'static str>;
}

/// A violated property, and the shortest trace to it.
pub(crate) struct Violation {
    pub(crate) property: &'static str,
    pub(crate) trace: String,
}

pub(crate) struct Outcome {
    pub(crate) states: usize,
    pub(crate) depth: usize,
    /// Every state within the model's bounds was visited.
    pub(crate) complete: bool,
    pub(crate) violation: Option<Violation>,
    /// The shortest trace to a state from which no goal is reachable. Computed only if the search was complete.
    pub(crate) stuck: Option<String>,
}

struct Step<A> {
    from: u32,
    action: Option<A>,
}

/// Visits at most `max_states` states.
pub(crate) fn search<M: Model>(model: &M, max_states: usize) -> Outcome {
    let first = model.first();
    let mut seen: HashMap<u64, u32, BuildHasherDefault<IdentityHasher>> = HashMap::default();
    seen.insert(fingerprint(&first), 0);
    let mut graph = StateGraph::default();
    let mut steps = vec![Step { from: 0, action: None }];
    let mut frontier = VecDeque::from([(first, 0_u32, 0_usize)]);
    let (mut actions, mut depth) = (Vec::new(), 0);
    while let Some((state, at, state_depth)) = frontier.pop_front() {
        depth = state_depth;
        if model.is_goal(&state) {
            graph.goals.push(at);
        }
        if steps.len() >= max_states {
            return Outcome { states: steps.len(), depth, complete: false, violation: None, stuck: None };
        }
        actions.clear();
        model.actions(&state, &mut actions);
        for action in &actions {
            match model.after(&state, *action) {
                Ok(None) => {}
                Ok(Some(next)) => {
                    let new = u32::try_from(steps.len()).expect("the number of states fits in a u32");
                    let to = *seen.entry(fingerprint(&next)).or_insert(new);
                    graph.edges.push((to, at));
                    if to == new {
                        frontier.push_back((next, new, state_depth + 1));
                        steps.push(Step { from: at, action: Some(*action) });
                    }
                }
                Err(property) => {
                    let trace = format!("{} · {action:?}", trace(&steps, at));
                    let violation = Some(Violation { property, trace });
                    return Outcome {
                        states: steps.len(),
                        depth: state_depth + 1,
                        complete: false,
                        violation,
                        stuck: None,
                    };
                }
            }
        }
    }
    let stuck = graph.first_without_a_goal(steps.len()).map(|at| trace(&steps, at));
    Outcome { states: steps.len(), depth, complete: true, violation: None, stuck }
}

/// How many actions a walk tries.
const WALK_LENGTH: usize = 1000;

/// Runs `walks` deterministic random walks, and counts those whose last state satisfies `counted`.
pub(crate) fn walk<M: Model>(model: &M, walks: usize, counted: impl Fn(&M::State) -> bool) -> Result<usize, Violation> {
    let (mut count, mut actions) = (0, Vec::new());
    for walk in 0..walks {
        let (mut state, mut path) = (model.first(), Vec::new());
        for step in 0..WALK_LENGTH {
            actions.clear();
            model.actions(&state, &mut actions);
            let action = actions[fingerprint(&(walk, step)) as usize % actions.len()];
            // Each walk makes different kinds of action rare. Otherwise the single crash and the single restore would
            // always come first.
            let rarity = [1, 1, 1, 4, 16][fingerprint(&(walk, std::mem::discriminant(&action))) as usize % 5];
            if !fingerprint(&(step, walk, rarity)).is_multiple_of(rarity) {
                continue;
            }
            let broken = |property| Violation { property, trace: format!(" · {path:?} · {action:?}") };
            if let Some(next) = model.after(&state, action).map_err(broken)? {
                state = next;
                path.push(action);
            }
        }
        count += usize::from(counted(&state));
    }
    Ok(count)
}

#[derive(Default)]
struct StateGraph {
    /// Edges as (to, from).
    edges: Vec<(u32, u32)>,
    goals: Vec<u32>,
}
impl StateGraph {
    /// The first of `states` from which no goal can be reached.
    fn first_without_a_goal(mut self, states: usize) -> Option<u32> {
        self.edges.sort_unstable();
        let mut reaches_goal = vec![false; states];
        let mut open = self.goals;
        open.iter().for_each(|goal| reaches_goal[*goal as usize] = true);
        while let Some(to) = open.pop() {
            let first = self.edges.partition_point(|edge| edge.0 < to);
            for (_, from) in self.edges[first..].iter().take_while(|edge| edge.0 == to) {
                if !std::mem::replace(&mut reaches_goal[*from as usize], true) {
                    open.push(*from);
                }
            }
        }
        reaches_goal.iter().position(|reaches_goal| !reaches_goal).and_then(|at| u32::try_from(at).ok())
    }
}

fn trace<A: Copy + Debug>(steps: &[Step<A>], mut at: u32) -> String {
    let mut path = Vec::new();
    while let Some(action) = steps[at as usize].action {
        path.push(action);
        at = steps[at as usize].from;
    }
    path.iter().rev().fold(String::new(), |mut text, action| {
        let _ = write!(text, " · {action:?}");
        text
    })
}

fn fingerprint<S: Hash>(state: &S) -> u64 {
    let mut hasher = Mix(0x9e37_79b9_7f4a_7c15);
    state.hash(&mut hasher);
    hasher.finish()
}

/// A fast hash of 64-bit words. The chance of a collision among ten million states is about 1 in 400,000.
struct Mix(u64);
impl Mix {
    fn add(&mut self, word: u64) {
        let wide = u128::from(self.0 ^ word) * 0xd6e8_feb8_6659_fd93;
        self.0 = (wide as u64) ^ ((wide >> 64) as u64).rotate_left(17) ^ self.0.rotate_left(23);
    }
}
impl Hasher for Mix {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.add(u64::from_le_bytes(word));
        }
    }
    fn write_u8(&mut self, n: u8) {
        self.add(u64::from(n));
    }
    fn write_u32(&mut self, n: u32) {
        self.add(u64::from(n));
    }
    fn write_u64(&mut self, n: u64) {
        self.add(n);
    }
    fn write_i64(&mut self, n: i64) {
        self.add(n as u64);
    }
    fn write_usize(&mut self, n: usize) {
        self.add(n as u64);
    }
    fn write_isize(&mut self, n: isize) {
        self.add(n as u64);
    }
    fn finish(&self) -> u64 {
        let x = (self.0 ^ (self.0 >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
        x ^ (x >> 32)
    }
}

/// An identity hasher, since the keys are already fingerprints.
#[derive(Default)]
struct IdentityHasher(u64);
impl Hasher for IdentityHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("fingerprints are written whole")
    }
    fn write_u64(&mut self, n: u64) {
        self.0 = n;
    }
    fn finish(&self) -> u64 {
        self.0
    }
}
