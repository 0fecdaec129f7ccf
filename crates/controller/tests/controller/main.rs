//! Integration tests of the controller.

mod control_loop;
mod demand;
mod detection;
mod economy;
mod random;
mod rollout;
mod senses;
mod terms;
mod world;
