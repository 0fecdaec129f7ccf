//! The residency report, and signatures for reports (`docs/how-to/residency-report.md`).
//!
//! A [`JournalReader`] takes the journal page by page, checks its hash chain, and yields [`Findings`]. Access logs can
//! be added to those before they become a report. Memory use depends on the fleet, and not on the journal's length.
//!
//! Each column of the report lists a country under this condition:
//!
//! - Permitted: the configuration allowed it, and neither the policy nor a deny took it away.
//! - Edges: the proxies of a client group there were configured to accept the class.
//! - Requests: a region there had a share of the class, or an access log shows a request to it.
//! - Fallback: proxies were allowed to use a region there by themselves if the planned ones failed.
//! - Pods: a cluster's agent reported the workload's pods there. A node's region label takes precedence over its
//!   cluster's country.
//! - Databases: a member of the class's database was there, even if it was stopped or removed, until an admin attested
//!   that its copy is deleted.
//! - Volumes: the same for a cluster that had claims or volumes of the workload.
//! - Backups: a backup or snapshot of the workload's volumes was stored there. The database's own backups are not
//!   covered.
//!
//! Pods on a foreign node are a violation even if they got no traffic. The report also lists each widening with its
//! author and reason, including those from a policy change or a lifted deny, and each request for a break-glass or with
//! a volume's `--fenced`, even if it was then refused. It warns of wrongly declared countries, and of classes that a
//! lost selector widens. A list stops at 20,000 items, and the report then says so. The leader looks at pods, databases
//! and backups every second, or up to every ten in a large fleet.

mod access_log;
mod decisions;
mod findings;
mod in_use;
mod period;
mod reader;
pub mod render;
pub mod signature;
mod source;

pub use access_log::{AccessLogError, add_access_log};
pub use findings::Findings;
pub use period::Period;
pub use reader::{JournalReader, Source};
pub use source::{HeadCheckError, PageError, check_head, decode_page, head_in, read_archive};
