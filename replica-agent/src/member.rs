//! This member's identity and replication login, and its database's file, which is reread while the agent runs.

use crate::args::MemberArgs;
use anyhow::bail;
use arc_swap::ArcSwap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidegate_config::{Database, DatabaseMember, load_database};
use tidegate_domain::{MemberId, Name};

#[derive(Debug)]
pub(crate) struct MemberIdentity {
    database: ArcSwap<Database>,
    pub(crate) id: MemberId,
    pub(crate) name: Name,
    /// `writesWaitFor` as of the agent's start.
    pub(crate) quorum: u8,
}

impl MemberIdentity {
    pub(crate) fn load(args: &MemberArgs) -> anyhow::Result<Self> {
        let database = load_database(&args.config)?;
        if database.external.is_some() {
            bail!(
                "{} has `engine: external`, which needs no agent: give it only to the servers",
                args.config.display()
            );
        }
        let Some(DatabaseMember { id, name, .. }) = database.named(&args.member).cloned() else {
            let names: Vec<&str> = database.members.iter().map(|m| m.name.as_str()).collect();
            bail!("--member {}: not in {}, whose members are {}", args.member, args.config.display(), names.join(", "));
        };
        Ok(Self { id, name, quorum: database.quorum, database: ArcSwap::from_pointee(database) })
    }

    /// The newest valid contents of the file. It may no longer list this member.
    pub(crate) fn database(&self) -> Arc<Database> {
        self.database.load_full()
    }

    /// The name in the certificate of a member's agent.
    pub(crate) fn certificate(&self, member: &Name) -> String {
        format!("{}.{member}", self.database().name)
    }

    /// Rereads the file. A change takes effect if `prepare` accepts it.
    pub(crate) fn reload(
        &self,
        file: &Path,
        prepare: impl FnOnce(&Database) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let current = self.database();
        let next = load_database(file)?;
        if *current != next {
            current.check_reload(&next).map_err(anyhow::Error::msg)?;
            prepare(&next)?;
            tracing::info!(members = next.members.len(), "reloaded {}", file.display());
            self.database.store(Arc::new(next));
        }
        Ok(())
    }
}

/// Credentials that standbys use to connect to the primary.
#[derive(Debug, Clone)]
pub(crate) struct ReplicationLogin {
    /// Role with `REPLICATION`.
    pub(crate) user: String,
    /// A `.pgpass` file with its password.
    pub(crate) passfile: Option<PathBuf>,
    /// A libpq `sslmode`: `verify-full`, `require` or `disable`.
    pub(crate) sslmode: String,
    /// CA for the gates' certificates. Defaults to `~/.postgresql/root.crt`.
    pub(crate) sslrootcert: Option<PathBuf>,
}

pub(crate) fn slot_name(member: MemberId) -> String {
    format!("tidegate_{}", member.0)
}

/// The start of the option with which a member names its slot, and so its number, in each connection. A primary thereby
/// recognises a member that its own file no longer lists. PostgreSQL ignores the setting.
pub(crate) const SLOT_OPTION: &str = "-c tidegate.slot=";
/// The start of the `application_name` of a member's tools. The member's name follows.
pub(crate) const TOOL_PREFIX: &str = "replica-agent:";

/// The member that the `options` of a connection name.
pub(crate) fn member_in_options(options: &str) -> Option<MemberId> {
    let (_, slot) = options.rsplit_once(SLOT_OPTION)?;
    slot.strip_prefix("tidegate_")?.parse().ok().map(MemberId)
}
