//! The file format of a database scenario: cluster shapes, faults and expectations.

use crate::units::{Length, Share, Span};
use anyhow::{Context, Result, anyhow, ensure};
use serde::Deserialize;
use std::path::Path;

const KIND: &str = "DatabaseScenario";

/// A parsed scenario file. `docs/reference/scenarios.md` explains every key.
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
    /// From the end of the last fault.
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

/// The next time that the record is written in this phase.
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
        let ours = serde_saphyr::from_str::<Head>(&text).is_ok_and(|head| head.kind == KIND);
        ours.then(|| Self::parse(&text).with_context(at)).transpose()
    }

    /// A one-line description.
    #[must_use]
    pub fn about(&self) -> &str {
        &self.spec.about
    }

    pub(super) fn parse(text: &str) -> Result<Self> {
        let read: Self = serde_saphyr::from_str(text).map_err(|error| anyhow!("{error}"))?;
        ensure!(read.api_version == "tidegate/v1", "apiVersion: write `tidegate/v1`");
        ensure!(read.kind == KIND, "kind: write `{KIND}`");
        ensure!(!read.spec.shapes.is_empty(), "spec.shapes: name at least one");
        for (i, shape) in read.spec.shapes.iter().enumerate() {
            ensure!((2..=9).contains(&shape.members), "spec.shapes[{i}].members: write 2 to 9");
            ensure!(shape.controllers > 0, "spec.shapes[{i}].controllers: write 1 or more");
            ensure!(shape.writes_wait_for < shape.members, "spec.shapes[{i}].writesWaitFor: write less than `members`");
        }
        check(&read.spec.faults, "spec.faults", None)?;
        for (i, draw) in read.spec.random.iter().enumerate() {
            ensure!(!draw.choices.is_empty(), "spec.random[{i}].among: name at least one fault");
            check(&draw.choices, &format!("spec.random[{i}].among"), None)?;
        }
        Ok(read)
    }
}

/// Rejects faults that do not apply to their target.
fn check(faults: &[Fault], key: &str, before: Option<DbFaultTarget>) -> Result<()> {
    for (i, fault) in faults.iter().enumerate() {
        let of = if fault.of == DbFaultTarget::Same { before } else { Some(fault.of) };
        let of = of.with_context(|| format!("{key}[{i}].of: `same` is only valid under `then`; name a target"))?;
        let member = !matches!(of, DbFaultTarget::Controller | DbFaultTarget::Controllers | DbFaultTarget::Store);
        let (fits, fix) = match fault.what {
            DbFaultKind::Kill
            | DbFaultKind::Pause
            | DbFaultKind::CutOff
            | DbFaultKind::CutFromMembers
            | DbFaultKind::SlowNetwork => (true, ""),
            DbFaultKind::CutFromStore => (of != DbFaultTarget::Store, "a member or a controller"),
            DbFaultKind::Backup | DbFaultKind::Restore | DbFaultKind::BreakGlass => {
                (of == DbFaultTarget::Store, "`store`")
            }
            DbFaultKind::Add => (of == DbFaultTarget::Spare, "`spare`"),
            DbFaultKind::ClockForward
            | DbFaultKind::ClockBack
            | DbFaultKind::Behind
            | DbFaultKind::ReplayPaused
            | DbFaultKind::WalsenderStopped
            | DbFaultKind::WrongTimeline
            | DbFaultKind::WrongSystem
            | DbFaultKind::DiskFull
            | DbFaultKind::Idle
            | DbFaultKind::Attest
            | DbFaultKind::Remove
            | DbFaultKind::Forbid
            | DbFaultKind::Switchover => (member, "a member, such as `standby`"),
        };
        ensure!(fits, "{key}[{i}].of: this fault needs {fix}");
        let has_parts = member && matches!(fault.what, DbFaultKind::Kill | DbFaultKind::Pause);
        ensure!(
            has_parts || fault.only.is_empty(),
            "{key}[{i}].only: is for `kill` and `pause` of a member; remove it"
        );
        check(&fault.then, &format!("{key}[{i}].then"), Some(of))?;
    }
    Ok(())
}
