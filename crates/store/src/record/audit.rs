//! Journal events that only auditors read: where data is, what widened, and who took a backup.
//!
//! Each is stored as a finding, with JSON as its text.

use crate::record::incident::IncidentRecord;
use serde::{Deserialize, Serialize};
use tidegate_domain::Millis;
use tidegate_proto::record as w;

/// The leader repeats all [`AuditRecord::InUse`] records this often, even if nothing has changed.
pub const IN_USE_HEARTBEAT: Millis = Millis(30 * 60_000);

/// The subject and the condition of the finding that carries a record. No other finding has them.
const CARRIER_ABOUT: &str = "audit record";
const CARRIER_FINDING: &str = "stored";
/// The size at which [`AuditRecord::in_use`] starts another record, so that a full batch of events fits a transaction.
const IN_USE_BYTES: usize = 4_096;

/// The content of an [`EventKind::Audit`](crate::record::EventKind::Audit). The JSON form is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum AuditRecord {
    /// Where the pods, databases and backups of some classes are, from now until a later record says otherwise.
    InUse {
        /// Whether earlier records end here. A term's first record and each heartbeat set this, and the records that
        /// follow at once complete them. A class that none of them lists uses nothing.
        replaces_all: bool,
        /// Each item replaces what was known of its class.
        classes: Vec<ClassUses>,
    },
    /// A configuration lets data go where it could not go before. The event has the author and the reason.
    Widened {
        /// The new configuration's revision.
        revision: String,
        /// One line for each widening.
        changes: Vec<String>,
        /// The edge that tries the configuration. A second record follows if all edges get it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        canary_edge: Option<String>,
    },
    /// The event's subject made a change that waits for a second admin.
    ApprovalRequested { request: String, description: String, reason: String },
    /// The event's subject discarded a request.
    ApprovalRejected { request: String, requested_by: String, reason: String },
    /// The event's subject approved a request. The change is in the same transaction, and the event has the reason.
    ApprovalGiven { request: String, requested_by: String },
    /// The fleet may have had no leader from `since_ms` until this term began. A server that never saw the previous
    /// leader, as after a restart, cannot write this.
    Leaderless { since_ms: i64 },
    /// An incident has begun, changed or ended.
    Incident(Box<IncidentRecord>),
    /// The event's subject created a stored access token.
    TokenCreated {
        /// The subject under which the token acts.
        token: String,
        id: String,
        /// Its role, and the services to which that is limited.
        grant: String,
        /// `None` if it never expires.
        until_ms: Option<i64>,
        reason: String,
    },
    /// The event's subject revoked a stored access token, or one with which this one was made.
    TokenRevoked { token: String, id: String, reason: String },
    /// The event's subject ended the suspension of a stored access token after a restore.
    TokenResumed { token: String, id: String, reason: String },
    /// The event's subject attested that a server no longer runs, so revocations do not need its confirmation.
    TokenServerForgotten { server: String, reason: String },
    /// A run of a batch was granted to a cluster.
    RunGranted(Box<RunGrant>),
    /// The event's subject attested that a run has stopped in `cluster`, so that it may start elsewhere.
    RunAttested { placement: String, run: String, cluster: String, reason: String },
    /// The event's subject attested items of an evacuation, or confirmed that Tidegate may move them.
    EvacuationAttested {
        /// `residency`, or the ID of a drain.
        evacuation: String,
        /// What was stated about each item.
        statements: Vec<String>,
    },
    /// The event's subject began to download a backup of the store.
    BackupTaken {
        /// The server that sent it.
        server: String,
        /// The entry's own time is later if that server was a follower.
        at_ms: i64,
    },
}

/// One grant. A new leader can repeat it; `placement`, `run` and `attempt` identify it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunGrant {
    pub placement: String,
    /// The Job's name.
    pub run: String,
    pub classes: Vec<String>,
    pub cluster: String,
    pub country: String,
    pub why: String,
    /// 1 for the run's first grant.
    pub attempt: u32,
    pub at_ms: i64,
    /// The fleet was observing, so nothing was started.
    pub is_observed: bool,
}

/// Everything that holds the data of one class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassUses {
    /// For example `payroll/eu`.
    pub class: String,
    /// Sorted. It has every kind and country in use, but at most a few names for each.
    pub uses: Vec<CountryUse>,
}

/// One cluster, database member or backup location, and its country.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CountryUse {
    pub kind: UseKind,
    /// `None` if the country is not known. `name` then says why.
    pub country: Option<String>,
    /// Whether the cluster's agent found these pods on a node in a country that residency forbids.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_foreign_node: bool,
    /// For example `cluster aws-de`, or `member pg-a of payroll`.
    pub name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UseKind {
    Pods,
    Database,
    Backup,
    Volume,
    /// Recorded only where the plan does not show their country, because a proxy has outdated routes.
    Requests,
}

impl UseKind {
    /// A plural noun for messages.
    #[must_use]
    pub fn plural(self) -> &'static str {
        match self {
            Self::Pods => "pods",
            Self::Database => "databases",
            Self::Backup => "backups",
            Self::Volume => "volumes",
            Self::Requests => "requests",
        }
    }
}

impl AuditRecord {
    /// Splits `classes` into [`Self::InUse`] records of a bounded size. There is always at least one.
    #[must_use]
    pub fn in_use(replaces_all: bool, classes: Vec<ClassUses>) -> Vec<Self> {
        let mut records = Vec::new();
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        for class in classes {
            let bytes = json(&class).len();
            if batch_bytes + bytes > IN_USE_BYTES && !batch.is_empty() {
                let classes = std::mem::take(&mut batch);
                records.push(Self::InUse { replaces_all: replaces_all && records.is_empty(), classes });
                batch_bytes = 0;
            }
            batch_bytes += bytes;
            batch.push(class);
        }
        records.push(Self::InUse { replaces_all: replaces_all && records.is_empty(), classes: batch });
        records
    }

    pub(super) fn to_finding(&self) -> w::FindingChanged {
        w::FindingChanged {
            about: CARRIER_ABOUT.to_owned(),
            finding: CARRIER_FINDING.to_owned(),
            active: true,
            evidence: json(self),
        }
    }

    /// The record that `finding` carries. One that a later release wrote, with a type or field that this one lacks,
    /// stays a plain finding, so its entry keeps its bytes and its hash.
    pub(super) fn from_finding(finding: &w::FindingChanged) -> Option<Self> {
        if finding.about != CARRIER_ABOUT {
            return None;
        }
        let record: Self = serde_json::from_str(&finding.evidence).ok()?;
        (record.to_finding() == *finding).then_some(record)
    }
}

/// These types have only strings, numbers and lists, so serialising them cannot fail.
fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{ChainLink, Entry, EntryBody, Event, EventKind, decode_entry, encode_entry};
    use tidegate_domain::{Principal, Wall};

    fn entry(kind: EventKind) -> Entry {
        let event = Event { subject: Principal("anna".to_owned()), reason: String::new(), kind, decision: None };
        Entry::following(&ChainLink::default(), Wall(1), EntryBody::Event(event))
    }

    fn carrier(text: &str) -> EventKind {
        let about = "audit record".to_owned();
        let finding = "stored".to_owned();
        EventKind::FindingChanged { about, finding, active: true, evidence: text.to_owned() }
    }

    fn pods_of(class: &str) -> ClassUses {
        let country = Some("US".to_owned());
        let pods = CountryUse { kind: UseKind::Pods, country, is_foreign_node: true, name: "cluster a".to_owned() };
        ClassUses { class: class.to_owned(), uses: vec![pods] }
    }

    #[test]
    fn records_have_the_bytes_of_a_finding_that_earlier_releases_read() {
        let changes = vec!["a \"b\"".to_owned()];
        let cases = [
            (
                AuditRecord::InUse { replaces_all: true, classes: vec![pods_of("shop/eu")] },
                r#"{"type":"in_use","replaces_all":true,"classes":[{"class":"shop/eu","uses":[{"kind":"pods","country":"US","is_foreign_node":true,"name":"cluster a"}]}]}"#,
            ),
            (
                AuditRecord::Widened { revision: "c03b".to_owned(), changes, canary_edge: None },
                r#"{"type":"widened","revision":"c03b","changes":["a \"b\""]}"#,
            ),
            (AuditRecord::Leaderless { since_ms: 7 }, r#"{"type":"leaderless","since_ms":7}"#),
            (
                AuditRecord::BackupTaken { server: "s1".to_owned(), at_ms: 7 },
                r#"{"type":"backup_taken","server":"s1","at_ms":7}"#,
            ),
        ];
        for (record, text) in cases {
            let written = entry(EventKind::Audit(record));
            let bytes = encode_entry(&written);
            assert_eq!(bytes, encode_entry(&entry(carrier(text))));
            assert_eq!(decode_entry(&bytes), Ok(written));
        }
    }

    #[test]
    fn record_of_a_later_release_is_read_as_a_finding() {
        for text in [r#"{"type":"other"}"#, r#"{"type":"leaderless","since_ms":7,"why":"new"}"#, "not JSON"] {
            let written = entry(carrier(text));
            assert_eq!(decode_entry(&encode_entry(&written)), Ok(written));
        }
    }

    #[test]
    fn many_classes_are_split_and_only_the_first_record_replaces_all() {
        let all: Vec<ClassUses> = (0..200).map(|number| pods_of(&format!("shop/c{number}"))).collect();
        let records = AuditRecord::in_use(true, all.clone());
        assert!(records.len() > 1);
        let mut joined = Vec::new();
        for (position, record) in records.into_iter().enumerate() {
            assert!(json(&record).len() < 2 * IN_USE_BYTES);
            let AuditRecord::InUse { replaces_all, classes } = record else { panic!("another record") };
            assert_eq!(replaces_all, position == 0);
            joined.extend(classes);
        }
        assert_eq!(joined, all);
    }
}
