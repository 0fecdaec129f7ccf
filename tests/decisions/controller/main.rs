//! Integration tests of the controller.

mod audit;
mod control_loop;
mod deltas;
mod demand;
mod detection;
mod detours;
mod drains;
mod drills;
mod economy;
mod edges;
mod election;
mod findings;
mod limited_drains;
mod modes;
mod random;
mod recovery;
mod rollout;
mod stalls;
mod world;
