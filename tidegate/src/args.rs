//! The command tree: every command and flag with its help text.

pub(crate) mod approval;
pub(crate) mod backtest;
pub(crate) mod context;
pub(crate) mod cost;
pub(crate) mod demo;
pub(crate) mod dev;
pub(crate) mod dns;
pub(crate) mod drill;
pub(crate) mod evacuation;
pub(crate) mod fleet;
pub(crate) mod generate;
pub(crate) mod hand_back;
pub(crate) mod help;
pub(crate) mod history;
pub(crate) mod incidents;
pub(crate) mod init;
pub(crate) mod login;
pub(crate) mod notice;
pub(crate) mod opa;
pub(crate) mod patroni;
pub(crate) mod pki;
pub(crate) mod report;
pub(crate) mod runs;
pub(crate) mod token;
pub(crate) mod volumes;

use clap::{Args, Parser, Subcommand, ValueEnum};
use std::path::PathBuf;
use tidegate_api::AcceptedLoss;
use tidegate_identity::TlsArgs;
use tidegate_process::duration::DurationError;
pub(crate) use tidegate_process::duration::parse_millis as duration_ms;

#[derive(Debug, Parser)]
#[command(
    name = "tidegate",
    version,
    about = "See, explain and steer where traffic goes",
    help_template = help::overview(),
    mut_subcommands(help::with_examples),
    after_help = "Exit codes: 0 success or no change, 1 failed, 2 usage, 3 changes pending, 4 denied by policy, 5 timed out, \
                  6 unsafe.\nTo look up an error code such as TG-2001, run `tidegate explain TG-2001`."
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

#[derive(Debug, Args, Clone)]
#[command(mut_args(|arg| arg.global(true).help_heading("Global options")))]
pub(crate) struct Global {
    /// Comma-separated operator API URLs. The first reachable server is used, and a follower passes changes on.
    /// Read-only requests try the next server after 3 s without a response. Defaults to the context's servers, or else
    /// to `http://127.0.0.1:8400`.
    #[arg(long, env = "TIDEGATE_SERVER", value_delimiter = ',', value_name = "URL,...")]
    pub(crate) server: Vec<String>,
    /// Saved servers and credentials to use instead of the current context.
    #[arg(long, env = "TIDEGATE_CONTEXT", value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// File (mode 0600) containing the access token.
    #[arg(long, env = "TIDEGATE_TOKEN_FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// TLS settings for https:// servers. A client certificate can replace the token.
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
    /// Allow sending the token, or generating an Envoy bootstrap, without TLS. Use only on a trusted network.
    #[arg(long)]
    pub(crate) insecure_plaintext: bool,
    /// Output format: tables, or versioned JSON for scripts.
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    pub(crate) output: Output,
    /// Refresh every second until interrupted. Read-only commands only.
    #[arg(short, long)]
    pub(crate) watch: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Table,
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Watch a failover, a price move, a drain and data residency on this machine, in about a minute.
    Demo(demo::Demo),
    /// Ask a few questions and write a first fleet.
    Init(init::Init),
    /// Write the credentials and settings that install a fleet on Kubernetes or on machines.
    #[command(subcommand)]
    Generate(generate::GenerateVerb),
    /// Run a fleet on this machine: a server, its probers and proxies, and sample backends. Stop it with Ctrl-C.
    Dev(dev::Dev),
    /// Show a summary: failing requests, outages, the last decision, automation, drains, and losses that are not
    /// protected. For causes and next steps, use `problems`.
    #[command(visible_alias = "overview")]
    Status,
    /// Show what the failover after each loss needs, and the evidence that it is there. Exits with 6 if a loss is
    /// unprotected. For failures that have already happened, use `problems`.
    Readiness {
        /// Show every prerequisite for the loss of this provider or region, such as `aws` or `gcp/europe-west4`.
        location: Option<String>,
    },
    /// List services with their healthy endpoints, their requests in the last minute, and their shares by region.
    Services {
        /// List only the services whose name or domain contains this text.
        #[arg(value_name = "TEXT")]
        search: Option<String>,
    },
    /// List regions with their country, health, share of the traffic, load and capacity.
    Regions {
        /// Show the health, shares and residency of this service or class, such as `payroll` or `payroll/eu`.
        #[arg(long, value_name = "NAME")]
        service: Option<String>,
    },
    /// List endpoints with their health, the worst first.
    Endpoints(fleet::EndpointFilter),
    /// Show the probers' votes behind the health of each provider, region and endpoint.
    Verdicts {
        /// Include endpoints and individual votes.
        #[arg(long)]
        all: bool,
    },
    /// List probers and servers with their reachability and voting eligibility.
    #[command(visible_aliases = ["probers", "servers"])]
    Members,
    /// List proxies with the generations they acknowledged and any rejection errors.
    #[command(visible_alias = "proxies")]
    Edges,
    /// Show where each DNS name leads, the health of the edges, and the DNS servers.
    Dns {
        #[command(subcommand)]
        verb: Option<dns::DnsVerb>,
    },
    /// List what is wrong now, grouped by cause, with the impact on users and the next step. To see whether the next
    /// failover would work, use `readiness`.
    Problems,
    /// List Kubernetes clusters with agent status, pods and free capacity.
    #[command(visible_alias = "kubernetes")]
    Clusters,
    /// List workloads by cluster with desired and ready pods, and any problems.
    Workloads {
        /// Print every warning instead of one for each fix. Alarms are always printed.
        #[arg(long)]
        all: bool,
    },
    /// List the workloads whose volumes Tidegate moves: their holder, newest backup and problems.
    Volumes,
    /// Move a workload and its volumes to another cluster. Writes pause for the final backup and the restore.
    Migrate(volumes::Migrate),
    /// List the runs of CronJobs: where each went and why, and its estimated cost and carbon.
    Runs,
    /// Attest that a stalled or skipped run is running nowhere, so that it may start. Requires the admin role.
    Rerun(runs::Rerun),
    /// Restore the replicas and autoscalers' minimums that Tidegate changed, and remove its annotations. Uninstall the
    /// agents first. It lists a count instead if pods that serve would stop, or forbidden or fenced ones would start.
    HandBack(hand_back::HandBack),
    /// Show replicated databases: the primary, replication lag and failover blockers.
    #[command(visible_alias = "databases")]
    Replicas {
        /// Show only this database.
        #[arg(value_name = "DB")]
        database: Option<String>,
    },
    /// List the locks in the global store: owner, fencing token and what blocks the owner.
    Locks,
    /// List the cells, their quotas and the denies, and show which changes are not enforced everywhere.
    Cells,
    /// Manage a cell.
    #[command(subcommand)]
    Cell(CellVerb),
    /// Forbid a country at once, even in a cell that is cut off, or lift such a deny. Requires cells.
    Deny(Deny),
    /// Move a database's primary without data loss. Writes pause during the handover.
    Switchover {
        #[command(flatten)]
        common: DatabaseArgs,
        /// Target region, provider or member.
        #[arg(long, value_name = "LOCATION")]
        to: String,
    },
    /// Promote a standby when a database is BLOCKED, or its primary is down while automation is paused.
    Promote(Promote),
    /// Show each client group's traffic shares by class and region.
    Splits,
    /// Explain a `service NAME`, `provider NAME`, `region PROVIDER/REGION`, `endpoint NAME`, `workload NAME`,
    /// `database NAME`, `name DNS-NAME`, `decision ID`, `runbook NAME` or error code.
    Explain {
        /// `service`, `provider`, `region`, `endpoint`, `workload`, `database`, `name`, `decision`, `runbook`, an error
        /// code such as TG-2001, or a runbook path from an alert.
        about: String,
        /// Name or ID of the subject. A DNS name can also be given by its host.
        name: Option<String>,
    },
    /// Preview the effect of losing a provider or region, or of a price change. Exits with 6 if the plan has a gap, even
    /// a temporary one, or a prerequisite of the failover has failed.
    #[command(visible_alias = "what-if")]
    Plan {
        /// Plan offline from this configuration directory, starting with everything healthy, instead of querying a
        /// server.
        #[arg(long, value_name = "DIR")]
        config: Option<PathBuf>,
        /// Provider or region to lose, such as `aws` or `gcp/europe-west4`. Repeat to lose several together.
        #[arg(long, value_name = "LOCATION", required_unless_present_any = ["config", "price"])]
        lose: Vec<String>,
        /// Scale spot and on-demand instance prices, such as `azure/westeurope=3x` or `aws=0.5x`. Repeatable. Requires
        /// a server.
        #[arg(long, value_name = "LOCATION=FACTOR", conflicts_with = "config", value_parser = price)]
        price: Vec<String>,
    },
    /// Show what moving has saved, cost and carbon by region, and the sources of the figures. Defaults to `report`.
    Cost {
        #[command(subcommand)]
        verb: Option<cost::CostVerb>,
    },
    /// Manage eviction notices, which take traffic off an instance before its provider reclaims it.
    #[command(subcommand)]
    Notice(notice::NoticeVerb),
    /// Move traffic off a provider, region, endpoint or client group, in steps limited by the share cap.
    Drain(Drain),
    /// End your drains of a provider, region, endpoint or client group. Traffic returns in steps unless another drain
    /// remains.
    Restore(Restore),
    /// List active drains and their progress.
    Drains,
    /// Show everything that a drain, a drill or residency takes out of a location, and attest what cannot be observed.
    #[command(subcommand)]
    Evacuation(evacuation::EvacuationVerb),
    /// Rehearse the loss of a provider or region: evacuate it under real traffic, hold, and return. Waits for the
    /// report, and exits with 1 unless the drill was completed.
    Drill(drill::Drill),
    /// Pause, resume or abort the running ramps.
    Ramp {
        #[arg(value_enum)]
        action: RampAction,
        /// Reason, recorded in the audit log.
        #[arg(long)]
        reason: String,
    },
    /// Create a single-use token that lets a new prober fetch the gossip keyring. The token is shown only once.
    JoinToken {
        /// The prober's name, as its Vantage in the configuration gives it.
        #[arg(value_name = "PROBER")]
        vantage: String,
        /// Token lifetime, such as `30m` or `1h`; at most one day.
        #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms, default_value = "1h")]
        for_ms: u64,
        /// Reason, recorded in the audit log.
        #[arg(long)]
        reason: String,
    },
    /// Create, list and revoke the access tokens that all servers share.
    #[command(subcommand, visible_alias = "access")]
    Token(token::TokenVerb),
    /// Override the status of a provider.
    #[command(subcommand)]
    Provider(ProviderVerb),
    /// Back up the store or verify a backup.
    #[command(subcommand)]
    Store(StoreVerb),
    /// Pause or resume automatic traffic moves.
    Automation(Automation),
    /// Show recent events, oldest first.
    Events {
        /// Keep running and print new events.
        #[arg(long)]
        follow: bool,
        /// Number of recent events to show.
        #[arg(long, default_value_t = 50)]
        last: usize,
        /// Show only denied operator requests and resources rejected by proxies.
        #[arg(long)]
        denied: bool,
    },
    /// List the incidents, or show the timeline of one.
    Incidents(incidents::IncidentArgs),
    /// Show operator actions and verify the journal's hash chain.
    Audit(history::ArchiveArg),
    /// Report on residency or on what Tidegate observed, or verify a signed report.
    #[command(subcommand)]
    Report(report::ReportVerb),
    /// List the decisions that the store retains.
    Decisions,
    /// Rerun a recorded decision and check that the output is byte-identical.
    Replay {
        /// Decision ID, or `all` for every decision.
        id: String,
        #[command(flatten)]
        source: history::ArchiveArg,
    },
    /// Check, compare, apply and roll back the configuration.
    #[command(subcommand)]
    Config(ConfigVerb),
    /// List the rollouts of the configuration, as `config history` does.
    Rollouts,
    /// Replay recorded traces under a policy, and compare it with baseline policies and the best result in hindsight.
    Backtest(backtest::Backtest),
    /// Check, test and compare policies.
    #[command(subcommand)]
    Policy(PolicyVerb),
    /// Review the widenings of residency that wait for a second admin.
    #[command(subcommand)]
    Approval(approval::ApprovalVerb),
    /// Show and approve the policy that an OPA bundle server offers.
    #[command(subcommand)]
    Bundle(opa::BundleVerb),
    /// Print the policy's current answers and the latest decisions in OPA's decision-log format.
    DecisionLog(opa::DecisionLog),
    /// Generate a bootstrap file for Envoy or a gRPC client.
    #[command(subcommand)]
    Bootstrap(BootstrapVerb),
    /// Work with databases managed by Patroni.
    #[command(subcommand)]
    Patroni(patroni::PatroniVerb),
    /// Create and rotate certificates, if you have no PKI of your own.
    #[command(subcommand)]
    Pki(pki::PkiVerb),
    /// Pass or fail the running system, for scripts and after an installation. If the fleet has DNS names, also check
    /// where their hosts lead. During an incident, use `problems`.
    Check {
        /// Retry until no check fails, for at most this long, such as `60s`. Warnings do not count, but an
        /// unverified failover plan gets up to 30 s.
        #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
        wait: Option<u64>,
        #[command(flatten)]
        dns: dns::DnsCheck,
    },
    /// Save servers and credentials under a name, and switch between them.
    #[command(subcommand)]
    Context(context::ContextVerb),
    /// Sign in at the fleet's identity provider, and save the session for the context.
    Login(login::Login),
    /// Delete the context's session.
    Logout,
    /// Show the name and roles that the servers give you, and when your credential expires.
    Whoami,
    /// Run the backend that `dev` starts, which answers every HTTP request with its region.
    SampleBackend(dev::SampleBackend),
    /// Run a child process of `dev`.
    #[command(hide = true)]
    DevExec {
        parent: i32,
        #[arg(last = true)]
        command: Vec<std::ffi::OsString>,
    },
    /// Show client and server versions, and warn if the servers' versions differ.
    Version,
    /// List all commands, the global options and the exit codes.
    Commands,
    /// Generate shell completions.
    Completions {
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
}

#[derive(Debug, Args)]
pub(crate) struct DatabaseArgs {
    /// Database name.
    #[arg(value_name = "DB")]
    pub(crate) database: String,
    /// Reason, recorded in the audit log.
    #[arg(long, required_unless_present = "dry_run")]
    pub(crate) reason: Option<String>,
    /// Preview the result without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Stop waiting for the new primary after this long. The server continues regardless.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "90s")]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Promote {
    #[command(flatten)]
    pub(crate) common: DatabaseArgs,
    /// Target region, provider or member. Defaults to the most up-to-date member.
    #[arg(long, value_name = "LOCATION")]
    pub(crate) to: Option<String>,
    /// Accept the loss of acknowledged writes. Never bypasses residency or fencing. Requires the admin role.
    #[arg(long, requires = "loss_bound")]
    pub(crate) break_glass: bool,
    /// With --break-glass: the maximum replication lag to accept, such as `30s`, or `unknown` for any loss.
    #[arg(long, value_name = "DURATION", value_parser = accepted_loss, requires = "break_glass")]
    pub(crate) loss_bound: Option<AcceptedLoss>,
    /// After a store restore, or when a MySQL group has lost its majority, attest that this member will never return with
    /// its data. It must be unreachable, unless it is a MySQL member whose disk was replaced or restored. Writes that only
    /// it had are lost. Repeatable. Requires the admin role.
    #[arg(long, value_name = "MEMBER", conflicts_with_all = ["to", "break_glass"])]
    pub(crate) destroyed: Vec<String>,
    /// For an external database: route writers to this member, which must be writable already. Writes that only another
    /// member has are not copied. Requires the admin role.
    #[arg(long, value_name = "MEMBER", conflicts_with_all = ["to", "break_glass", "destroyed"])]
    pub(crate) writer: Option<String>,
}

/// Validates a price change. The server parses it again.
fn price(text: &str) -> anyhow::Result<String> {
    tidegate_api::parse_price_change(text)?;
    Ok(text.to_owned())
}

fn accepted_loss(text: &str) -> Result<AcceptedLoss, DurationError> {
    if text == "unknown" { Ok(AcceptedLoss::Unknown) } else { duration_ms(text).map(AcceptedLoss::UpToMs) }
}

#[derive(Debug, Args)]
pub(crate) struct Drain {
    /// Provider, region, endpoint or client group, such as `aws`, `aws/us-east-1`, `web-1` or `group:edge-de`. Write
    /// `endpoint:NAME` if a provider has the same name.
    pub(crate) location: String,
    /// Drain only this service instead of all.
    #[arg(long)]
    pub(crate) service: Option<String>,
    /// End the drain automatically after this long, such as `2h`.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms)]
    pub(crate) for_ms: Option<u64>,
    /// Reason, recorded in the audit log.
    #[arg(long)]
    pub(crate) reason: String,
    /// Preview the result without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Move the traffic at once, despite freeze windows, paused ramps, the share cap, `minRegionsOn` and unknown health.
    /// Never bypasses residency, policy or capacity. Requires the admin role.
    #[arg(long)]
    pub(crate) break_glass: bool,
    /// Leave the databases' primaries where they are. Otherwise a drain of a provider or region for all services
    /// switches them over, which ends their sessions.
    #[arg(long)]
    pub(crate) keep_databases: bool,
    /// Wait until nothing in the drain's evacuation is moving or unknown.
    #[arg(long)]
    pub(crate) wait: bool,
    /// Grace period for open streams.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "5m")]
    pub(crate) grace: u64,
    /// With --wait: stop waiting after this long.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "30m")]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Provider, region, endpoint or client group, such as `aws`, `aws/us-east-1`, `web-1` or `group:edge-de`. Write
    /// `endpoint:NAME` if a provider has the same name.
    pub(crate) location: String,
    /// Restore only this service instead of all.
    #[arg(long)]
    pub(crate) service: Option<String>,
    /// End this operator's drains instead of your own.
    #[arg(long, value_name = "NAME")]
    pub(crate) owner: Option<String>,
    /// End every operator's drains.
    #[arg(long, conflicts_with = "owner")]
    pub(crate) all: bool,
    /// Reason, recorded in the audit log.
    #[arg(long)]
    pub(crate) reason: String,
    /// Preview the result without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Deny {
    /// ISO 3166 code, such as `NL`.
    #[arg(required_unless_present = "lift")]
    pub(crate) country: Option<String>,
    /// Deny it only for this service instead of all.
    #[arg(long)]
    pub(crate) service: Option<String>,
    /// Deny it only for this class, such as `payroll/eu`.
    #[arg(long, value_name = "SERVICE/CLASS", conflicts_with = "service")]
    pub(crate) class: Option<String>,
    /// End the deny with this ID from `tidegate cells`. Requires the admin role and the global store.
    #[arg(long, value_name = "ID", conflicts_with_all = ["country", "service", "class", "dry_run", "wait", "timeout"])]
    pub(crate) lift: Option<String>,
    /// Reason, recorded in the audit log.
    #[arg(long)]
    pub(crate) reason: String,
    /// Preview the result without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Wait until every cell enforces the deny, and nothing in this cell's evacuation `residency` is moving or unknown.
    #[arg(long)]
    pub(crate) wait: bool,
    /// With --wait: stop waiting after this long.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "30m")]
    pub(crate) timeout: u64,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CellVerb {
    /// Free a lost cell's quota and stop waiting for it. Stop its proxies first: they keep their routes. Requires the
    /// admin role and the global store.
    Evict {
        /// Cell name.
        name: String,
        /// Reason, recorded in the audit log.
        #[arg(long)]
        reason: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Automation {
    pub(crate) action: SwitchAction,
    /// Kind of automation to pause or resume.
    #[arg(long, value_enum, default_value_t = AutomationKind::All)]
    pub(crate) only: AutomationKind,
    /// End the pause automatically after this long, such as `30m` or `2h`.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms)]
    pub(crate) for_ms: Option<u64>,
    /// Reason, recorded in the audit log.
    #[arg(long)]
    pub(crate) reason: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ProviderVerb {
    /// Override the probed health of a provider's API (launching instances, changing load balancers). While it is
    /// impaired, only safety moves change the provider's traffic.
    Api(ProviderApi),
}

#[derive(Debug, Subcommand)]
pub(crate) enum StoreVerb {
    /// Back up the journal, decisions, plan, drains and configuration while the servers keep running. Restore with
    /// `xds-server --restore FILE`.
    Backup {
        /// Output file. Must not exist. With --keep, a directory.
        file: PathBuf,
        /// Write `scheduled-TIME.backup` in the directory, and then delete all but this many files of that form.
        #[arg(long, value_name = "COUNT")]
        keep: Option<std::num::NonZeroUsize>,
    },
    /// Verify a backup file and summarize its contents. Needs no server.
    Verify { file: PathBuf },
}

#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("state").required(true).args(["impaired", "healthy", "forget"])))]
pub(crate) struct ProviderApi {
    /// Provider name, such as `aws`.
    pub(crate) provider: String,
    /// Mark the API as impaired.
    #[arg(long)]
    pub(crate) impaired: bool,
    /// Mark the API as healthy, regardless of the probes.
    #[arg(long)]
    pub(crate) healthy: bool,
    /// Clear the override and use the probes again.
    #[arg(long)]
    pub(crate) forget: bool,
    /// Duration of the override, such as `30m` or `2h`; at most 7d.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms, default_value = "4h")]
    pub(crate) for_ms: u64,
    /// Reason, recorded in the audit log.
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
pub(crate) enum AutomationKind {
    Safety,
    Economic,
    All,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigVerb {
    /// Validate a configuration directory and report which failures the fleet can detect.
    Check {
        /// A fleet's directory or file, or a file of kind Signals.
        dir: PathBuf,
        /// Also validate the servers' `--databases` directory, and that every member is in a permitted country.
        #[arg(long, value_name = "DIR")]
        databases: Option<PathBuf>,
        /// Also list the endpoints that are probed at the full rate.
        #[arg(long)]
        sample: bool,
    },
    /// Apply a configuration atomically to all proxies, without a canary.
    Reload {
        /// Directory to send. By default the server rereads its own.
        #[arg(long)]
        dir: Option<PathBuf>,
        /// Confirm risky removals, such as a class or more than a quarter of the endpoints.
        #[arg(long)]
        yes_remove: bool,
        /// Allow a revision under which a failure scenario has no authorised plan, or a database stops taking writes.
        #[arg(long)]
        accept_gap: bool,
        /// Commit without first probing new and changed endpoints, or needing keys from a new key source.
        #[arg(long)]
        skip_probes: bool,
        /// Allow files that permit something which a later revision has forbidden.
        #[arg(long)]
        undo_narrowing: bool,
        /// Preview the result without changing anything.
        #[arg(long)]
        dry_run: bool,
        /// Reason, recorded in the audit log.
        #[arg(long)]
        reason: String,
    },
    /// Compare a directory with the active configuration or another directory, highlighting newly permitted countries. Exits
    /// with 3 if they differ.
    Diff {
        /// The directory to compare. With NEW, this is the old configuration.
        #[arg(value_name = "DIR")]
        old: PathBuf,
        /// Compare DIR with this directory instead of the active configuration. Needs no server.
        #[arg(value_name = "NEW")]
        new: Option<PathBuf>,
    },
    /// Roll out a directory: show the changes, ask for confirmation, run a canary on one proxy, then apply it to all
    /// proxies or roll it back.
    Apply {
        /// Configuration directory.
        dir: PathBuf,
        #[command(flatten)]
        options: RolloutArgs,
    },
    /// Print the files of the active configuration.
    Get {
        /// Print only this file, such as `fleet.yaml`.
        file: Option<String>,
        /// Write the files, byte for byte, to this new directory instead.
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// List past rollouts with their time, author, changes and outcome.
    History,
    /// Roll back the running canary or, if there is none, roll out an earlier revision.
    Rollback {
        /// Revision or rollout number from `config history`; each cell has its own numbers. Defaults to the one before
        /// the active revision.
        revision: Option<String>,
        #[command(flatten)]
        options: RolloutArgs,
    },
    /// Print the configuration's JSON schema.
    Schema,
}

/// Rollout options.
#[derive(Debug, Args)]
pub(crate) struct RolloutArgs {
    /// Proxy to use as the canary. Defaults to the one that exercises most of the change.
    #[arg(long, visible_alias = "proxy", value_name = "NODE", conflicts_with = "at_once")]
    pub(crate) edge: Option<String>,
    /// Apply to all proxies at once, without a canary.
    #[arg(long)]
    pub(crate) at_once: bool,
    /// Skip the confirmation prompt.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Confirm risky removals, such as a class or more than a quarter of the endpoints.
    #[arg(long)]
    pub(crate) yes_remove: bool,
    /// Allow a revision under which a failure scenario has no authorised plan, or a database stops taking writes.
    #[arg(long)]
    pub(crate) accept_gap: bool,
    /// Commit without first probing new and changed endpoints, or needing keys from a new key source.
    #[arg(long)]
    pub(crate) skip_probes: bool,
    /// Let the canary answer more requests with 3xx or 4xx, because the change is meant to refuse or redirect them.
    #[arg(long)]
    pub(crate) accept_refusals: bool,
    /// Use the configuration's own policy instead of the active OPA bundle.
    #[arg(long)]
    pub(crate) drop_bundle: bool,
    /// Refuse a change that widens residency with exit code 4, and print the value that approves it.
    #[arg(long)]
    pub(crate) require_approval: bool,
    /// Allow the one widening that this value names, and refuse any other.
    #[arg(long, value_name = "APPROVAL")]
    pub(crate) approve_widening: Option<String>,
    /// First wait at most this long, such as `60s`, for a server to be ready and for a running canary to end.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    pub(crate) wait_for_server: Option<u64>,
    /// Preview the result without changing anything. Exits with 3 if there are changes.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Reason, recorded in the audit log.
    #[arg(long)]
    pub(crate) reason: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyVerb {
    /// Compile a configuration directory's policy, run its tests and show what it denies.
    Check { dir: PathBuf },
    /// Run a policy's tests.
    Test {
        /// A NAME.rego file with NAME_test.rego next to it, a directory of such files, or a configuration directory.
        #[arg(default_value = ".")]
        path: PathBuf,
        /// Run only tests whose name contains this text.
        #[arg(long, value_name = "TEXT")]
        run: Option<String>,
    },
    /// Compare two policies: what the new one additionally allows, and which decisions differ in a backtest.
    Diff(backtest::PolicyDiff),
}

#[derive(Debug, Subcommand)]
pub(crate) enum BootstrapVerb {
    /// Generate an Envoy bootstrap that uses delta ADS from all servers. Start Envoy with `--drain-time-s 5`, or its
    /// streams stay in a forbidden country for 10 minutes.
    Envoy(BootstrapEnvoy),
    /// Generate the file that `GRPC_XDS_BOOTSTRAP` names, for gRPC clients that dial `xds:///SERVICE`.
    Grpc(BootstrapGrpc),
}

#[derive(Debug, Args)]
pub(crate) struct BootstrapGrpc {
    /// Unique node ID.
    #[arg(long)]
    pub(crate) node: String,
    /// The client's group.
    #[arg(long)]
    pub(crate) group: String,
    /// `host:port` of an xDS server. Repeat for each server. With --tls-cert and --tls-ca, the client uses TLS.
    #[arg(long = "xds", required = true)]
    pub(crate) xds: Vec<String>,
    /// CA bundle for services with `upstream.tls`.
    #[arg(long)]
    pub(crate) backend_ca: Option<PathBuf>,
    /// The client's certificate, for services with `upstream.tls.clientCertificate`.
    #[arg(long, requires = "backend_ca")]
    pub(crate) backend_cert: Option<PathBuf>,
    /// The key of --backend-cert, if it is in another file.
    #[arg(long, requires = "backend_cert")]
    pub(crate) backend_key: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct BootstrapEnvoy {
    /// Unique node ID.
    #[arg(long)]
    pub(crate) node: String,
    /// The proxy's client group.
    #[arg(long)]
    pub(crate) group: String,
    /// `host:port` of an xDS server. Repeat for each server; Envoy fails over to the next within a second. With
    /// --tls-cert and --tls-ca, Envoy uses TLS. In that case run this on Envoy's host, because it writes two small
    /// files next to the certificate that let Envoy reload it on renewal.
    #[arg(long = "xds", required = true)]
    pub(crate) xds: Vec<String>,
    /// `host:port` of Envoy's admin interface.
    #[arg(long, default_value = "127.0.0.1:9901")]
    pub(crate) admin: String,
    /// Write the group's current resources to this directory and generate a bootstrap that reads them, for an Envoy
    /// that must start without a server. Its routing stays fixed until the files are rewritten.
    #[arg(long = "static")]
    pub(crate) static_dir: Option<PathBuf>,
    /// Run as the sidecar of this name: Envoy gets the ports and services of that Sidecar document, and nothing else.
    #[arg(long, value_name = "NAME")]
    pub(crate) sidecar: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn command_tree_is_valid() {
        Cli::command().debug_assert();
    }
}
