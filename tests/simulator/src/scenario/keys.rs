//! A fault as written in the file. A key that does not apply to the fault's kind is rejected with its line number,
//! since its author expected it to have an effect.

use super::FaultKind::{Api, Clock, Cut, Down, Errors, Follows, Lies, Lossy, Path, Slow, Split, Stall, StoreAway};
use super::{FailureMode, Fault, FaultKind};
use crate::units::{Drift, Length, Share, Span, whole};
use serde::Deserialize;
use tidegate_yaml::At;

/// A key that may be left out.
type Key<T> = Option<At<T>>;

#[derive(Debug, Default, Deserialize)]
#[serde(transparent)]
struct Count(#[serde(deserialize_with = "whole")] u32);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct RawFault {
    at: Span,
    #[serde(default)]
    lasts: Span,
    what: FaultKind,
    of: String,
    how: Key<FailureMode>,
    share: Key<Share>,
    times: Key<Count>,
    delay: Key<Length>,
    step: Key<Length>,
    drift: Key<Drift>,
    back: Key<bool>,
    from: Key<String>,
    one_way: Key<bool>,
    regions: Key<Count>,
}

/// The kinds each key applies to, and the message when it is used with another.
const KEY_KINDS: &[(&str, &[FaultKind], &str)] = &[
    ("how", &[Down, Api, StoreAway], "only applies to `down`, `api` and `store-away`"),
    ("share", &[Errors, Lies, Follows, Lossy], "only applies to `errs`, `lies`, `follows` and `lossy`"),
    ("times", &[Slow, Lies], "only applies to `slow` and `lies`"),
    ("delay", &[Stall], "only applies to `stall`"),
    ("step", &[Clock], "only applies to `clock`"),
    ("drift", &[Clock], "only applies to `clock`"),
    ("back", &[Clock], "only applies to `clock`"),
    ("from", &[Path], "only applies to `path` (`of` names the target)"),
    ("oneWay", &[Path, Cut], "only applies to `path` and `cut` (for one process, use `mute` or `deaf`)"),
    ("regions", &[Split], "only applies to `split`"),
];

impl From<RawFault> for Fault {
    fn from(written: RawFault) -> Self {
        let RawFault { at, lasts, what, of, how, share, times, delay, step, drift, back, from, one_way, regions } =
            written;
        let mut keys = Vec::new();
        fn take<T>(keys: &mut Vec<(&'static str, usize)>, name: &'static str, key: Key<T>) -> Option<T> {
            let At { value, line } = key?;
            keys.push((name, line));
            Some(value)
        }
        Self {
            at,
            lasts,
            what,
            of,
            how: take(&mut keys, "how", how).unwrap_or_default(),
            share: take(&mut keys, "share", share).unwrap_or_default(),
            times: take(&mut keys, "times", times).unwrap_or_default().0,
            delay: take(&mut keys, "delay", delay).unwrap_or_default(),
            step: take(&mut keys, "step", step).unwrap_or_default(),
            drift: take(&mut keys, "drift", drift).unwrap_or_default(),
            back: take(&mut keys, "back", back).unwrap_or_default(),
            from: take(&mut keys, "from", from),
            one_way: take(&mut keys, "oneWay", one_way).unwrap_or_default(),
            regions: take(&mut keys, "regions", regions).unwrap_or_default().0,
            keys,
        }
    }
}

impl Fault {
    /// The first key that does not apply to this kind: its line and an error message.
    pub(super) fn inapplicable_key(&self) -> Option<(usize, String)> {
        self.keys.iter().find_map(|(name, line)| {
            let (_, kinds, why) = KEY_KINDS.iter().find(|(key, ..)| key == name)?;
            (!kinds.contains(&self.what)).then(|| (*line, format!("{name}: {why}; remove it")))
        })
    }
}
