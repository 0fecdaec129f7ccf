//! The command tree: every verb and flag with its help. What the verbs do stands beside, by what they are about.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::path::PathBuf;
use tidegate_api::AcceptedLoss;
use tidegate_identity::authority::{AUTHORITY_DAYS, DAYS};
use tidegate_identity::{Access, Part};
use tidegate_process::duration::DurationError;
pub(crate) use tidegate_process::duration::parse_millis as duration_ms;

#[derive(Debug, Parser)]
#[command(
    name = "tidegate",
    version,
    about = "See, explain and steer where traffic goes",
    after_help = "Exit codes: 0 done or no change, 1 failed, 2 usage, 3 changes pending, 4 denied by policy, 5 timed out, \
                  6 unsafe.\nA code like TG-2001 is explained by `tidegate explain TG-2001`."
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

#[derive(Debug, Args, Clone)]
#[command(mut_args(|arg| arg.global(true)))]
pub(crate) struct Global {
    /// Addresses of the servers' operator APIs, by commas. The first that can be reached is asked; where another server
    /// drives, that one. A question that changes nothing goes to the next one after 3 s without an answer.
    #[arg(
        long,
        global = true,
        env = "TIDEGATE_SERVER",
        value_delimiter = ',',
        value_name = "URL,...",
        default_value = "http://127.0.0.1:8400"
    )]
    pub(crate) server: Vec<String>,
    /// File (mode 0600) that holds the token.
    #[arg(long, global = true, env = "TIDEGATE_TOKEN_FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// For servers at https://; the certificate may stand for a token.
    #[command(flatten)]
    pub(crate) tls: Access,
    /// Send the token, or have an Envoy speak, in plain text beyond this machine: where the network itself is trusted.
    #[arg(long, global = true)]
    pub(crate) insecure_plaintext: bool,
    /// Tables for people, JSON (versioned) for programs.
    #[arg(short, long, global = true, value_enum, default_value_t = Output::Table)]
    pub(crate) output: Output,
    /// Show again every second until interrupted; for verbs that only read.
    #[arg(short, long, global = true)]
    pub(crate) watch: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Table,
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Ten lines: is anything down, who decided, is automation on, what does it wait for, what is not protected.
    Status,
    /// What the electorate found, with evidence.
    Verdicts {
        /// Endpoints and single votes too.
        #[arg(long)]
        all: bool,
    },
    /// Probers and servers: who is heard, who votes, and why not.
    Members,
    /// Every edge and what it has acknowledged, with its own words where it refused.
    Edges,
    /// Kubernetes clusters: whether their agents report, their pods and their free capacity.
    Clusters,
    /// Workloads by cluster: wanted and ready pods, and any problem with its fix.
    Workloads,
    /// Replicated databases: who takes writes, how far the others are, and why nobody is promoted.
    Replicas {
        /// Only this database.
        #[arg(value_name = "DB")]
        database: Option<String>,
    },
    /// Move a database's primary on purpose: writes pause, the whole log is handed over, nothing is lost.
    Switchover {
        #[command(flatten)]
        order: DatabaseOrder,
        /// A region, a provider or a member.
        #[arg(long, value_name = "PLACE")]
        to: String,
    },
    /// Give a primary to a database that is BLOCKED, or whose primary is down while automation is paused.
    Promote(Promote),
    /// What every client group is told: shares by class and region.
    Splits,
    /// Why is it so: `service NAME`, `provider NAME`, `region PROVIDER/REGION`, `endpoint NAME`, `workload NAME`, `database NAME`, `decision ID`, `runbook NAME`, or an
    /// error code.
    Explain {
        /// `service`, `provider`, `region`, `endpoint`, `workload`, `database`, `decision`, `runbook`, a code like TG-2001, or the runbook's path as an alert
        /// names it.
        about: String,
        /// Its name or id.
        name: Option<String>,
    },
    /// What if a place is lost, or dearer? Of what runs now, or of configuration files: what would follow.
    Plan {
        /// A configuration directory instead of a server: offline, from the layout that stands when all is well.
        #[arg(long, value_name = "DIR")]
        config: Option<PathBuf>,
        /// `aws` or `gcp/europe-west4`; may be repeated: lost together.
        #[arg(long, value_name = "PLACE", required_unless_present_any = ["config", "price"])]
        lose: Vec<String>,
        /// `azure/westeurope=3x` or `aws=0.5x`: its machines, spot and on demand; may be repeated. Needs a server's prices and books.
        #[arg(long, value_name = "PLACE=FACTOR", conflicts_with = "config", value_parser = crate::plan::price)]
        price: Vec<String>,
    },
    /// Money and carbon: what each place would cost, what was paid, where the figures come from.
    #[command(subcommand)]
    Cost(crate::cost::CostVerb),
    /// Notices of eviction: a machine is emptied before its provider takes it away.
    #[command(subcommand)]
    Notice(crate::notice::NoticeVerb),
    /// Take traffic off a place, in steps under the share cap.
    Drain(Drain),
    /// Let a place fill again, by the slow ramp.
    Restore {
        /// `aws` or `aws/us-east-1`.
        place: String,
        /// Only this service; without it, all.
        #[arg(long)]
        service: Option<String>,
        /// Why; stands in the audit.
        #[arg(long)]
        reason: String,
        /// Only say what would happen.
        #[arg(long)]
        dry_run: bool,
    },
    /// Standing drains and how far they are.
    Drains,
    /// Hold, release or abandon the ramps under way.
    Ramp {
        #[arg(value_enum)]
        action: RampAction,
        /// Why; stands in the audit.
        #[arg(long)]
        reason: String,
    },
    /// A token that lets one new prober in, once: it comes by the gossip's keyring with it. Shown once.
    JoinToken {
        /// The vantage that it will be, as the configuration names it.
        vantage: String,
        /// Open for so long: `30m`, `1h`; a day at most.
        #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms, default_value = "1h")]
        lasting_ms: u64,
        /// Why; stands in the audit.
        #[arg(long)]
        reason: String,
    },
    /// What is known of a provider itself.
    #[command(subcommand)]
    Provider(ProviderVerb),
    /// What the servers have recorded, as a file.
    #[command(subcommand)]
    Store(StoreVerb),
    /// The switch for automation.
    Automation {
        #[arg(value_enum)]
        action: SwitchAction,
        /// Which half.
        #[arg(long, value_enum, default_value_t = Half::All)]
        only: Half,
        /// Ends by itself: `30m`, `2h`.
        #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms)]
        lasting_ms: Option<u64>,
        /// Why; stands in the audit.
        #[arg(long)]
        reason: String,
    },
    /// What happened, newest last.
    Events {
        /// Stay and show what comes.
        #[arg(long)]
        follow: bool,
        /// Only so many of the newest.
        #[arg(long, default_value_t = 50)]
        last: usize,
        /// Only what was refused: to a person by a rule or a role, or by an edge.
        #[arg(long)]
        denied: bool,
    },
    /// Acts of people, and whether the journal's hash chain holds.
    Audit,
    /// All decisions on record.
    Decisions,
    /// Runs a recorded decision again and compares the bytes; `all` for every decision.
    Replay {
        /// Decision id, or `all`.
        id: String,
    },
    /// Configuration: check, reload, schema.
    #[command(subcommand)]
    Config(ConfigVerb),
    /// Replays traces under a policy, beside simpler rules and the best in hindsight.
    Backtest(crate::backtest::command::Backtest),
    /// Policy: check, test, diff.
    #[command(subcommand)]
    Policy(PolicyVerb),
    /// Writes a bootstrap for an edge.
    #[command(subcommand)]
    Bootstrap(BootstrapVerb),
    /// Databases that Patroni runs.
    #[command(subcommand)]
    Patroni(crate::patroni::command::PatroniVerb),
    /// Certificates for people without a PKI of their own.
    #[command(subcommand)]
    Pki(PkiVerb),
    /// Graded checks of the running system.
    Check {
        /// Try until all pass or so long: `60s`.
        #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
        wait: Option<u64>,
    },
    /// Versions of this command and of the servers; warns where the servers' are mixed.
    Version,
    /// Shell completions.
    Completions {
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
}

#[derive(Debug, Args)]
pub(crate) struct DatabaseOrder {
    /// The database.
    #[arg(value_name = "DB")]
    pub(crate) database: String,
    /// Why; stands in the audit.
    #[arg(long, required_unless_present = "dry_run")]
    pub(crate) reason: Option<String>,
    /// Only say what would happen.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Stop waiting for the new primary after so long; the server goes on.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "90s")]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Promote {
    #[command(flatten)]
    pub(crate) order: DatabaseOrder,
    /// A region, a provider or a member; without it, the most advanced member.
    #[arg(long, value_name = "PLACE")]
    pub(crate) to: Option<String>,
    /// Accept the loss of acknowledged writes. Never lifts a forbidden place, nor an unproven fence. For an admin.
    #[arg(long, requires = "loss_bound")]
    pub(crate) break_glass: bool,
    /// With --break-glass: the lag that is accepted, as in `30s`, or `unknown` for whatever is missing.
    #[arg(long, value_name = "DURATION", value_parser = accepted_loss, requires = "break_glass")]
    pub(crate) loss_bound: Option<AcceptedLoss>,
    /// After a restore of the store: vouch that this member, which cannot be heard, never comes back with its data. For an admin;
    /// may be repeated.
    #[arg(long, value_name = "MEMBER", conflicts_with_all = ["to", "break_glass"])]
    pub(crate) destroyed: Vec<String>,
}

fn accepted_loss(text: &str) -> Result<AcceptedLoss, DurationError> {
    if text == "unknown" { Ok(AcceptedLoss::Unknown) } else { duration_ms(text).map(AcceptedLoss::UpToMs) }
}

#[derive(Debug, Args)]
pub(crate) struct Drain {
    /// `aws` or `aws/us-east-1`.
    pub(crate) place: String,
    /// Only this service; without it, all.
    #[arg(long)]
    pub(crate) service: Option<String>,
    /// Ends by itself: `2h`.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms)]
    pub(crate) lasting_ms: Option<u64>,
    /// Why; stands in the audit.
    #[arg(long)]
    pub(crate) reason: String,
    /// Only say what would happen.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Return when the place sees no new request and its streams have ended or the grace is over.
    #[arg(long)]
    pub(crate) wait: bool,
    /// For open streams: `5m`.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "5m")]
    pub(crate) grace: u64,
    /// With --wait: give up after so long.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "30m")]
    pub(crate) timeout: u64,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ProviderVerb {
    /// Says how the provider's own API is (launching machines, changing load balancers), over what the probes see: in
    /// trouble, nothing but safety moves changes what the provider carries.
    Api(ProviderApi),
}

#[derive(Debug, Subcommand)]
pub(crate) enum StoreVerb {
    /// Writes all of it into a new file while the servers go on: journal, decisions, plan, drains, configuration.
    /// `xds-server --restore FILE` makes a store of it.
    Backup {
        /// Must not be there yet.
        file: PathBuf,
    },
    /// Reads a backup to its end and says what is in it; no server is asked.
    Verify { file: PathBuf },
}

#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("word").required(true).args(["trouble", "well", "forget"])))]
pub(crate) struct ProviderApi {
    /// `aws`.
    pub(crate) provider: String,
    /// It is in trouble.
    #[arg(long)]
    pub(crate) trouble: bool,
    /// It is well, whatever the probes see.
    #[arg(long)]
    pub(crate) well: bool,
    /// What was said before no longer counts; the probes are heard again.
    #[arg(long)]
    pub(crate) forget: bool,
    /// For how long the word counts: `30m`, `2h`, 7d at most.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms, default_value = "4h")]
    pub(crate) lasting_ms: u64,
    /// Why; stands in the audit.
    #[arg(long)]
    pub(crate) reason: String,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum RampAction {
    Pause,
    Resume,
    Abort,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum SwitchAction {
    Pause,
    Resume,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Half {
    Safety,
    Economic,
    All,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigVerb {
    /// Reports every fault of a configuration directory, and which losses the fleet can tell.
    Check { dir: PathBuf },
    /// The server takes a directory, whole or not at all.
    Reload {
        /// Directory to send; without it the server reads its own again.
        #[arg(long)]
        dir: Option<PathBuf>,
        /// Allow dropping a class or more than a quarter of the endpoints.
        #[arg(long)]
        yes_remove: bool,
        /// Allow a revision under which a loss has no authorised plan.
        #[arg(long)]
        accept_gap: bool,
        /// Only say what would happen.
        #[arg(long)]
        dry_run: bool,
        /// Why; stands in the audit.
        #[arg(long)]
        reason: String,
    },
    /// What a directory changes of what runs, or of another directory; what may now be somewhere new is marked. Exit code 3:
    /// something changes.
    Diff {
        /// The directory; with a second one, what that would replace.
        #[arg(value_name = "DIR")]
        old: PathBuf,
        /// Compare with this one instead of what runs: no server is needed.
        #[arg(value_name = "NEW")]
        new: Option<PathBuf>,
    },
    /// Sends a directory: shows what changes and asks, lets one edge try it, then gives it to all, or takes it back and says why.
    Apply {
        /// The directory.
        dir: PathBuf,
        #[command(flatten)]
        how: Sending,
    },
    /// Configurations that were sent: when, by whom, what they changed, what came of them.
    History,
    /// Takes back what an edge is trying; where none is, sends an earlier revision the same way as a new one.
    Rollback {
        /// Revision or number, as `config history` names it; without it, the one before the one that runs.
        revision: Option<String>,
        #[command(flatten)]
        how: Sending,
    },
    /// The JSON schema of the configuration.
    Schema,
}

/// How a configuration is sent.
#[derive(Debug, Args)]
pub(crate) struct Sending {
    /// The edge that tries it; without it, one with few requests.
    #[arg(long, value_name = "NODE", conflicts_with = "at_once")]
    pub(crate) edge: Option<String>,
    /// Give it to all edges at once: nobody tries it first.
    #[arg(long)]
    pub(crate) at_once: bool,
    /// Do not ask.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Allow dropping a class or more than a quarter of the endpoints.
    #[arg(long)]
    pub(crate) yes_remove: bool,
    /// Allow a revision under which a loss has no authorised plan.
    #[arg(long)]
    pub(crate) accept_gap: bool,
    /// Only say what would happen. Exit code 3: something changes.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Why; stands in the audit.
    #[arg(long)]
    pub(crate) reason: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyVerb {
    /// Compiles the policy of a configuration directory, runs its tests, shows what it denies.
    Check { dir: PathBuf },
    /// Runs the tests of a policy.
    Test {
        /// NAME.rego with NAME_test.rego beside it, a folder of such files, or a configuration directory.
        #[arg(default_value = ".")]
        path: PathBuf,
        /// Only tests whose name contains this.
        #[arg(long, value_name = "TEXT")]
        run: Option<String>,
    },
    /// Which permissions widen from one policy to another, and which decisions of a month differ.
    Diff(crate::backtest::command::PolicyDiff),
}

#[derive(Debug, Subcommand)]
pub(crate) enum BootstrapVerb {
    /// For a real Envoy: delta ADS from all servers.
    Envoy(BootstrapEnvoy),
}

#[derive(Debug, Args)]
pub(crate) struct BootstrapEnvoy {
    /// Node id, unique.
    #[arg(long)]
    pub(crate) node: String,
    /// Client group.
    #[arg(long)]
    pub(crate) group: String,
    /// `host:port` of an xDS server, as often as there are servers: when one is away, Envoy tries the next within a
    /// second. With --tls-cert and --tls-ca, files on Envoy's machine, it speaks TLS: run this there, for two small
    /// files are written beside the certificate, by which Envoy follows it when it is renewed.
    #[arg(long = "xds", required = true)]
    pub(crate) xds: Vec<String>,
    /// `host:port` of Envoy's admin page.
    #[arg(long, default_value = "127.0.0.1:9901")]
    pub(crate) admin: String,
    /// Writes the group's present resources into this directory as files, and a bootstrap that reads these instead of
    /// asking a server: for an Envoy that must start while no server is there. It follows no verdict until they are
    /// written again.
    #[arg(long = "static")]
    pub(crate) static_dir: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PkiVerb {
    /// Makes an authority: `ca.pem`, which every part trusts, and `ca.key`, which never leaves your hands.
    Init {
        /// Directory of the authority, made if it is not there.
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// What all names in the certificates begin with; one for each Tidegate.
        #[arg(long, value_name = "DOMAIN", default_value = "tidegate.internal")]
        trust_domain: String,
        /// How long it lasts.
        #[arg(long, default_value_t = AUTHORITY_DAYS)]
        days: u32,
    },
    /// Makes a certificate for one part; its key is in the same file.
    Issue(PkiIssue),
    /// Renews certificates; without a file those that have less than a third of their life left. Each keeps its file's
    /// name.
    Rotate {
        /// Certificates to renew in any case.
        file: Vec<PathBuf>,
        /// Renew every certificate in the directory.
        #[arg(long, conflicts_with = "file")]
        all: bool,
        /// Instead, one of three steps to a new authority, of which every part must have the files before the next.
        #[arg(long, value_enum, conflicts_with_all = ["file", "all", "days"])]
        authority: Option<AuthorityStep>,
        /// Directory of the authority.
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// Another life than before.
        #[arg(long)]
        days: Option<u32>,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum AuthorityStep {
    /// A new one is trusted beside the old.
    Add,
    /// The new one signs; both are trusted.
    Use,
    /// The old one is trusted no more.
    Drop,
}

#[derive(Debug, Args)]
pub(crate) struct PkiIssue {
    /// `server` for an xds-server, `prober`, `edge` for the Envoys and edge-proxies of a client group, or `operator` for a
    /// person or program that uses this command.
    #[arg(value_parser = PossibleValuesParser::new(Part::ALL.map(Part::word)).try_map(|word| word.parse::<Part>()))]
    pub(crate) part: Part,
    /// Its name: of a prober that of its vantage, of an edge that of its client group.
    pub(crate) name: String,
    /// Host name or IP address by which others call the server; repeat it. Its machine's own are in it always.
    #[arg(long, value_name = "HOST")]
    pub(crate) san: Vec<String>,
    /// How long it lasts.
    #[arg(long, default_value_t = DAYS)]
    pub(crate) days: u32,
    /// Directory of the authority.
    #[arg(long, default_value = "pki")]
    pub(crate) dir: PathBuf,
    /// File to write; without it NAME.pem in the directory. One that is there is never overwritten.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_tree_is_sound() {
        Cli::command().debug_assert();
    }
}
