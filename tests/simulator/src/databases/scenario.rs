//! The file format of a database scenario: cluster shapes, faults and expectations.
//!
//! Members need the first 10 s to find each other, so faults should start later.
//!
//! | Key | Meaning |
//! |---|---|
//! | `shapes` | Combinations of `members`, `writesWaitFor` and `controllers`, which seeds use in turn |
//! | `delay` | Message delay between machines |
//! | `faults`, `random` | `faults` happen in every seed. `random` draws `count` faults from a list (`among`), each with a `chance` |
//! | `expect` | `wholeWithin` limits the recovery time. `neverAttemptedBelow` limits the share of seeds with neither a promotion nor a refusal |
//! | `at`, `lasts` | A time or range. Without `lasts`, a fault is permanent. An operator repeats a request while it lasts |
//! | `when` | Counts `at` from when the database next enters this state: `fencing`, `promoting`, `routing` or `blocked` |
//! | `then` | Faults whose `at` counts from this one. There, `of: same` is this fault's target |
//! | `of` | `primary`, `standby`, `standbys`, `candidate`, `spare` (for `add`), `controller`, `controllers`, `store` |
//! | `what`, for processes | `kill`, `pause`. They affect the whole machine, unless `only` lists some of `agent`, `guard` (the watchdog) and `postgres` |
//! | `what`, for the network | `cut-off`, `cut-from-store`, `cut-from-members`, `slow-network` (one message in three takes up to 6 s) |
//! | `what`, for a member | `clock-forward`, `clock-back` (5 min), `behind` (6 s), `replay-paused`, `walsender-stopped`, `wrong-timeline`, `wrong-system`, `disk-full`, `idle` |
//! | `what`, for operators | `switchover`, `add`, `remove`, `forbid`, `vouch`; with `of: store`: `backup`, `restore`, `break-glass` |

use crate::units::{Length, Share, Span};
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::path::Path;

const KIND: &str = "DatabaseScenario";

/// A parsed scenario file.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Scenario {
    api_version: String,
    kind: String,
    /// The name shown in reports.
    pub name: String,
    pub(super) spec: Spec,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Spec {
    pub(super) about: String,
    /// Seeds rotate through these.
    pub(super) shapes: Vec<Shape>,
    /// Latency of a message between two hosts.
    pub(super) delay: Span,
    #[serde(default)]
    pub(super) faults: Vec<Fault>,
    #[serde(default)]
    pub(super) random: Vec<Draw>,
    pub(super) expect: Expect,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Shape {
    pub(super) members: u8,
    pub(super) writes_wait_for: u8,
    pub(super) controllers: u8,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Draw {
    pub(super) count: u8,
    /// Probability of each draw. Defaults to always.
    pub(super) chance: Option<Share>,
    #[serde(rename = "among")]
    pub(super) choices: Vec<Fault>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Expect {
    /// Deadline for recovery, counted from the end of the last fault.
    #[serde(rename = "wholeWithin")]
    pub(super) recovered_within: Length,
    pub(super) never_attempted_below: Option<Share>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Fault {
    /// Offset from the start, from `when`, or from the parent fault.
    pub(super) at: Span,
    pub(super) when: Option<TriggerPhase>,
    /// `None` means forever.
    pub(super) lasts: Option<Span>,
    pub(super) what: DbFaultKind,
    pub(super) of: DbFaultTarget,
    /// The member's processes to kill or pause. Empty means all.
    #[serde(default)]
    pub(super) only: Vec<MemberProcess>,
    #[serde(default)]
    pub(super) then: Vec<Fault>,
}

/// A fault with `when` waits until the database's record next enters this phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum TriggerPhase {
    Fencing,
    Promoting,
    Routing,
    Blocked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum DbFaultKind {
    Kill,
    Pause,
    CutFromStore,
    CutFromMembers,
    CutOff,
    SlowNetwork,
    ClockForward,
    ClockBack,
    Behind,
    ReplayPaused,
    WalsenderStopped,
    WrongTimeline,
    WrongSystem,
    DiskFull,
    Idle,
    Backup,
    Restore,
    #[serde(rename = "vouch")]
    Attest,
    Add,
    Remove,
    Forbid,
    BreakGlass,
    Switchover,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum DbFaultTarget {
    Primary,
    Standby,
    Standbys,
    Candidate,
    Spare,
    /// The host that the parent fault hit.
    Same,
    Controller,
    Controllers,
    Store,
}

/// A process on a member's host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum MemberProcess {
    Agent,
    #[serde(rename = "guard")]
    Watchdog,
    Postgres,
}

impl Scenario {
    /// Reads the file at `path`. Returns `None` if it is another kind of scenario.
    pub fn read(path: &Path) -> Result<Option<Self>> {
        #[derive(Deserialize)]
        struct Head {
            kind: String,
        }
        let at = || path.display().to_string();
        let text = std::fs::read_to_string(path).with_context(at)?;
        let ours = tidegate_yaml::from_str::<Head>(&text).is_ok_and(|head| head.kind == KIND);
        ours.then(|| Self::parse(&text).with_context(at)).transpose()
    }

    /// A one-line description.
    #[must_use]
    pub fn about(&self) -> &str {
        &self.spec.about
    }

    pub(super) fn parse(text: &str) -> Result<Self> {
        let scenario: Self = tidegate_yaml::from_str(text)?;
        ensure!(scenario.api_version == "tidegate/v1", "apiVersion: write `tidegate/v1`");
        ensure!(scenario.kind == KIND, "kind: write `{KIND}`");
        ensure!(!scenario.spec.shapes.is_empty(), "spec.shapes: name at least one");
        for (i, shape) in scenario.spec.shapes.iter().enumerate() {
            ensure!((2..=9).contains(&shape.members), "spec.shapes[{i}].members: write 2 to 9");
            ensure!(shape.controllers > 0, "spec.shapes[{i}].controllers: write 1 or more");
            ensure!(shape.writes_wait_for < shape.members, "spec.shapes[{i}].writesWaitFor: write less than `members`");
        }
        check(&scenario.spec.faults, "spec.faults", None)?;
        for (i, draw) in scenario.spec.random.iter().enumerate() {
            ensure!(!draw.choices.is_empty(), "spec.random[{i}].among: name at least one fault");
            check(&draw.choices, &format!("spec.random[{i}].among"), None)?;
        }
        Ok(scenario)
    }
}

/// Rejects faults that do not apply to their target.
fn check(faults: &[Fault], key: &str, parent: Option<DbFaultTarget>) -> Result<()> {
    use DbFaultKind::{
        Add, Attest, Backup, Behind, BreakGlass, ClockBack, ClockForward, CutFromMembers, CutFromStore, CutOff,
        DiskFull, Forbid, Idle, Kill, Pause, Remove, ReplayPaused, Restore, SlowNetwork, Switchover, WalsenderStopped,
        WrongSystem, WrongTimeline,
    };
    for (i, fault) in faults.iter().enumerate() {
        let target = if fault.of == DbFaultTarget::Same { parent } else { Some(fault.of) };
        let target =
            target.with_context(|| format!("{key}[{i}].of: `same` is only valid under `then`; name a target"))?;
        let member = !matches!(target, DbFaultTarget::Controller | DbFaultTarget::Controllers | DbFaultTarget::Store);
        let (fits, fix) = match fault.what {
            Kill | Pause | CutOff | CutFromMembers | SlowNetwork => (true, ""),
            CutFromStore => (target != DbFaultTarget::Store, "a member or a controller"),
            Backup | Restore | BreakGlass => (target == DbFaultTarget::Store, "`store`"),
            Add => (target == DbFaultTarget::Spare, "`spare`"),
            ClockForward | ClockBack | Behind | ReplayPaused | WalsenderStopped | WrongTimeline | WrongSystem
            | DiskFull | Idle | Attest | Remove | Forbid | Switchover => (member, "a member, such as `standby`"),
        };
        ensure!(fits, "{key}[{i}].of: this fault needs {fix}");
        let valid = fault.only.is_empty() || (member && matches!(fault.what, Kill | Pause));
        ensure!(valid, "{key}[{i}].only: only applies to `kill` and `pause` of a member; remove it");
        check(&fault.then, &format!("{key}[{i}].then"), Some(target))?;
    }
    Ok(())
}
