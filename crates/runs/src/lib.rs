//! Grants each run of a CronJob to at most one cluster. See `docs/how-to/batch.md`.
//!
//! Every cluster's CronJob creates a suspended Job, its *copy* of the run. [`step()`] turns the stored [`Record`] and
//! the current [`Facts`] into the next record. Only a stored record is passed to [`orders`]. Times are in milliseconds,
//! since 1970 unless they are durations.
//!
//! # Rules
//!
//! 1. A grant names a cluster and a Job's UID, and is stored by compare-and-set before the Job starts. A write that
//!    was prepared before a store restore must fail after it.
//! 2. An agent follows an order only for that UID, and if [`Action::applies_to`] the version that it patches. So a
//!    late order never restarts a Job.
//! 3. Silence moves no grant. Nor does a missing Job, which may have finished and expired. A grant moves on proof that
//!    its Job never starts, on an attestation, or once for `safeToRunTwice` if its cluster is down and does not report
//!    the Job running.
//! 4. No run at or before the *mark* gets a first grant. A scheduled run's grant advances the mark, and waits for the
//!    server's clock to reach the scheduled time. Manual runs have their own mark, which grants do not advance.
//! 5. Adoption, a store restore and leaving observe mode set both marks to now plus [`MAX_CLOCK_SKEW_MS`]. Recorded
//!    runs then start no copy without an attestation, because their later grants may be lost.
//! 6. A run that leaves the history advances its mark.
//! 7. A copy that starts without a grant is recorded as if it had one, and pages.
//! 8. Unstarted copies are deleted when the run finishes. A run that is held keeps them, and pages. Withdrawn copies
//!    are deleted however it ends, because under `Forbid` they keep their cluster from creating Jobs.
//! 9. Cost and drains move no grant. A Job in a forbidden cluster, or with a revoked grant, is suspended.
//! 10. A silent cluster may start its copy by itself if it last reported an unsuspended template, or has not reported
//!     since the hand-over. A grant then needs an attestation, or `safeToRunTwice` and that cluster down. A held run
//!     stays held if the cluster returns without its copy. The silence of any other cluster holds no run.
//! 11. After `startingDeadlineSeconds`, only a rerun or an attestation starts a Job, even if it has a grant.
//!
//! # Limits
//!
//! - Kubernetes itself can repeat a pod, so this is not "exactly once".
//! - Across a restore, clocks must agree within [`MAX_CLOCK_SKEW_MS`], and `Forbid` cannot count a run whose grant was
//!   lost until its cluster reports.
//! - A manual Job that is created after the record has lost or forgotten its name is a new run.
//! - A record holds 32 open runs, and up to 32 ended ones as its size allows.
//! - A Job that someone else starts blocks a grant only once it is reported.
//! - A cluster that was not permitted at the hand-over is assumed to start no Jobs until it reports.
//! - An order that is under way at the deadline still starts its Job.

// The fuzz target includes a file of the tests, which must therefore name this crate.
#[cfg(test)]
extern crate self as tidegate_runs;

mod attestation;
mod choice;
mod facts;
mod grant;
mod input;
mod job;
mod order;
mod problem;
mod record;
mod step;
#[cfg(test)]
mod tests;

pub use attestation::{AttestError, attest};
pub use choice::{Choice, Reason, Rejected, Rejection, choose, exclusion};
pub use facts::{ClusterFacts, Facts, Rates};
pub use grant::choose_copy;
pub use input::{InputError, unchecked_cluster};
pub use job::{Concurrency, CronJob, Job, JobState, Report, RunId};
pub use order::{Action, Order, orders};
pub use problem::{LATE_AFTER_MS, Problem, ProblemKind, problems};
pub use record::{Attestation, Cause, DecodeError, Estimate, Grant, Hold, Record, Run, RunState, Wait};
pub use step::{MAX_CLOCK_SKEW_MS, step};
