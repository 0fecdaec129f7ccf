//! `tidegate`, the operator CLI for inspecting, explaining and steering traffic.
//!
//! It defines the commands and formats their output. All decisions are made by the server.

// First, because it defines the `eprintln!` of this crate.
#[macro_use]
mod output;

mod actions;
mod approvals;
mod args;
mod backtest;
mod bootstrap;
mod cells;
mod check;
mod client;
mod config;
mod config_files;
mod context;
mod cost;
mod demo;
mod dev;
mod diff;
mod dns;
mod drill;
mod evacuation;
mod explain;
mod failure;
mod fleet;
mod generate;
mod hand_back;
mod history;
mod impact;
mod incidents;
mod init;
mod kubernetes;
mod locks;
mod login;
mod notice;
mod opa;
mod patroni;
mod pki;
mod plan;
mod policy;
#[cfg(test)]
mod printed;
mod problems;
mod promote;
mod readiness;
mod reads;
mod replay;
mod replicas;
mod report;
mod rollout;
mod runbooks;
mod runs;
mod status;
mod store;
mod tls_files;
mod token;
mod ui;
mod volumes;
mod wrap;

pub use explain::Assets;

use args::approval::ApprovalVerb;
use args::cost::CostVerb;
use args::evacuation::EvacuationVerb;
use args::opa::BundleVerb;
use args::{CellVerb, Cli, ConfigVerb, ProviderVerb, StoreVerb, Verb, help};
use clap::error::ErrorKind::{DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand};
use clap::{CommandFactory, Parser};
use client::Client;
use failure::Failure;
use std::io::ErrorKind;
use std::process::ExitCode;
use std::time::Duration;

/// Erases the terminal and moves the cursor to its top left corner.
const CLEAR_SCREEN: &str = "\x1b[2J\x1b[H";

/// Parses the command line and runs the program.
pub fn main(assets: &'static Assets) -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(help) if help.kind() == DisplayHelp => {
            output::stdout(&wrapped_help(&help.to_string()));
            return ExitCode::SUCCESS;
        }
        Err(help) if help.kind() == DisplayHelpOnMissingArgumentOrSubcommand => {
            output::stderr(&wrapped_help(&help.to_string()));
            return ExitCode::from(failure::USAGE);
        }
        // Usage errors, `--version` and `--write-manual` are handled as in every other program.
        Err(_) => tidegate_process::command_line::parse::<Cli>(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::new(format!("cannot start the async runtime: {error}"), ""));
    match runtime.and_then(|runtime| runtime.block_on(run(&cli, assets))) {
        // Truncated output could be mistaken for complete output, unless the reader stopped it (`tidegate … | head`).
        Ok(0) if output::stdout_error().is_some_and(|kind| kind != ErrorKind::BrokenPipe) => ExitCode::FAILURE,
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            failure.print();
            ExitCode::from(failure.code)
        }
    }
}

fn wrapped_help(text: &str) -> String {
    let width = ui::terminal_width().unwrap_or(help::WIDTH_MAX).min(help::WIDTH_MAX);
    wrap::help(text, width.into()) + "\n"
}

/// Runs the command to its end. One that only prints, and never ends, stops when its reader has gone.
async fn run(cli: &Cli, assets: &'static Assets) -> Result<u8, Failure> {
    let is_endless = cli.global.watch || matches!(cli.verb, Verb::Events { follow: true, .. });
    let command = async { if cli.global.watch { watch(cli, assets).await } else { run_once(cli, assets).await } };
    tokio::select! {
        outcome = command => outcome,
        () = output::stdout_ended(), if is_endless => Ok(0),
    }
}

/// Repeats the command until it is interrupted.
async fn watch(cli: &Cli, assets: &'static Assets) -> Result<u8, Failure> {
    if let Some(instead) = watch_refusal(&cli.verb) {
        return Err(Failure::usage("--watch only works with read-only commands; nothing was done", instead));
    }
    loop {
        if ui::stdout_is_terminal() {
            output::stdout(CLEAR_SCREEN);
        }
        match run_once(cli, assets).await {
            // A usage error will not go away on retry.
            Err(failure) if failure.code == failure::USAGE => return Err(failure),
            Err(failure) => failure.print(),
            Ok(_) => {}
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            _ = tokio::signal::ctrl_c() => return Ok(0),
        }
    }
}

/// Returns a hint if the command cannot be used with `--watch`, because it writes or already waits. The match is
/// exhaustive so that a new write command cannot be repeated by accident.
fn watch_refusal(verb: &Verb) -> Option<&'static str> {
    match verb {
        Verb::Status
        | Verb::Readiness { .. }
        | Verb::Verdicts { .. }
        | Verb::Members
        | Verb::Edges
        | Verb::Dns { .. }
        | Verb::Replicas { .. }
        | Verb::Locks
        | Verb::Cells
        | Verb::Problems
        | Verb::Clusters
        | Verb::Workloads { .. }
        | Verb::Services { .. }
        | Verb::Regions { .. }
        | Verb::Endpoints(_)
        | Verb::Rollouts
        | Verb::Whoami
        | Verb::Volumes
        | Verb::Runs
        | Verb::Splits
        | Verb::Explain { .. }
        | Verb::Plan { .. }
        | Verb::Drains
        | Verb::Evacuation(EvacuationVerb::Show(args::evacuation::Show { wait: false, .. }))
        | Verb::Audit(_)
        | Verb::Incidents(_)
        | Verb::Decisions
        | Verb::Events { follow: false, .. }
        | Verb::Config(ConfigVerb::Check { .. } | ConfigVerb::Diff { .. } | ConfigVerb::History)
        | Verb::Policy(_)
        | Verb::Bundle(BundleVerb::Status { .. })
        | Verb::DecisionLog(_)
        | Verb::Check { .. }
        | Verb::Version => None,
        Verb::Cost { verb: Some(CostVerb::Export { .. }) } => {
            Some("omit -w; `tidegate cost report -w` shows the totals")
        }
        Verb::Cost { .. } => None,
        Verb::Bundle(BundleVerb::Approve(_)) => Some("omit -w: the command already waits for the rollout"),
        Verb::Approval(ApprovalVerb::List | ApprovalVerb::Show { .. }) => None,
        Verb::Approval(ApprovalVerb::Approve(_) | ApprovalVerb::Reject(_)) => {
            Some("omit -w; `tidegate approval list -w` shows the requests")
        }
        Verb::Notice(_) => Some("omit -w; `tidegate cost feeds -w` shows active notices"),
        Verb::Drill(args::drill::Drill { verb: Some(args::drill::DrillVerb::List), .. }) => None,
        Verb::Drill(_) => Some("omit -w; `tidegate drill list -w` shows the progress"),
        Verb::Evacuation(_) => Some("omit -w; `tidegate evacuation show -w` shows the items"),
        Verb::Drain(_) => Some("pass --wait to wait for the drain, or watch it with `tidegate drains -w`"),
        Verb::Migrate(_) => Some("pass --wait to wait for the move, or watch it with `tidegate volumes -w`"),
        Verb::Rerun(_) => Some("omit -w; `tidegate runs -w` shows the effect"),
        Verb::HandBack(_) => Some("omit -w: the command already waits for the agents to end"),
        Verb::Deny(_) | Verb::Cell(_) => Some("omit -w; `tidegate cells -w` shows the effect"),
        Verb::Restore(_) | Verb::Ramp { .. } => Some("omit -w; `tidegate splits -w` shows the effect"),
        Verb::Switchover { .. } | Verb::Promote(_) => Some("omit -w: the command already waits for the new primary"),
        Verb::Token(args::token::TokenVerb::List) => None,
        Verb::Token(_) => Some("omit -w; `tidegate token list -w` shows the tokens"),
        Verb::JoinToken { .. } => Some("omit -w: a token is shown only once"),
        Verb::Provider(ProviderVerb::Api(_)) => Some("omit -w; `tidegate verdicts -w` shows the findings"),
        Verb::Automation(_) => Some("omit -w; `tidegate status -w` shows the automation state"),
        Verb::Config(ConfigVerb::Apply { .. } | ConfigVerb::Rollback { .. }) => {
            Some("omit -w: the command already waits for the rollout; `tidegate config history -w` shows its progress")
        }
        Verb::Config(ConfigVerb::Get { .. }) => Some("omit -w; `tidegate config history -w` shows each change"),
        Verb::Config(ConfigVerb::Reload { .. }) => Some("omit -w; `tidegate status -w` shows the active revision"),
        Verb::Events { follow: true, .. } => Some("omit -w: --follow already streams events"),
        Verb::Store(StoreVerb::Backup { .. }) => Some("omit -w: each backup needs its own file"),
        Verb::Store(StoreVerb::Verify { .. }) => Some("omit -w: a backup does not change"),
        Verb::Patroni(_) => Some("omit -w: the command already waits until writes are served"),
        Verb::Backtest(_) => Some("omit -w: the same traces give the same report"),
        Verb::Report(_) => Some("omit -w: a report covers a fixed period"),
        Verb::Generate(_) => Some("omit -w: the files are written once"),
        Verb::Login(_) | Verb::Logout | Verb::Commands => Some("omit -w"),
        Verb::Pki(_) => Some("omit -w: certificates are issued once"),
        Verb::Demo(_)
        | Verb::Init(_)
        | Verb::Dev(_)
        | Verb::Context(_)
        | Verb::SampleBackend(_)
        | Verb::DevExec { .. } => Some("omit -w"),
        Verb::Replay { .. } | Verb::Config(ConfigVerb::Schema) | Verb::Bootstrap(_) | Verb::Completions { .. } => {
            Some("omit -w")
        }
    }
}

async fn run_once(cli: &Cli, assets: &'static Assets) -> Result<u8, Failure> {
    let out = cli.global.output;
    let client = || Client::new(&context::resolve(&cli.global)?);
    match &cli.verb {
        Verb::Demo(args) => demo::demo(&cli.global, args).await,
        Verb::Init(args) => init::init(out, args).await,
        Verb::Generate(verb) => generate::generate(&cli.global, verb),
        Verb::Dev(args) => dev::dev(&cli.global, args).await,
        Verb::Context(verb) => context::context(&cli.global, verb),
        Verb::Login(args) => login::login(&cli.global, args).await,
        Verb::Logout => login::logout(&cli.global),
        Verb::Whoami => login::whoami(&client()?, out).await,
        Verb::SampleBackend(args) => dev::backend::serve(args).await,
        Verb::DevExec { parent, command } => Err(dev::children::exec(*parent, command)),
        Verb::Status => status::status(&client()?, out).await,
        Verb::Readiness { location } => readiness::readiness(&client()?, out, location.as_deref()).await,
        Verb::Services { search } => fleet::services(&client()?, out, search.as_deref()).await,
        Verb::Regions { service } => fleet::regions(&client()?, out, service.as_deref()).await,
        Verb::Endpoints(filter) => fleet::endpoints(&client()?, out, filter).await,
        Verb::Verdicts { all } => reads::verdicts(&client()?, out, *all).await,
        Verb::Members => reads::members(&client()?, out).await,
        Verb::Edges => reads::edges(&client()?, out).await,
        Verb::Dns { verb } => dns::dns(client, out, verb.as_ref()).await,
        Verb::Replicas { database } => replicas::replicas(&client()?, out, database.as_deref()).await,
        Verb::Switchover { common, to } => promote::switchover(&client()?, out, common, to).await,
        Verb::Promote(args) => promote::promote(&client()?, out, args).await,
        Verb::Locks => locks::locks(&client()?, out).await,
        Verb::Cells => cells::cells(&client()?, out).await,
        Verb::Cell(CellVerb::Evict { name, reason }) => cells::evict(&client()?, out, name, reason).await,
        Verb::Deny(args) => cells::deny(&client()?, out, args).await,
        Verb::Problems => problems::problems(&client()?, out).await,
        Verb::Clusters => kubernetes::clusters(&client()?, out).await,
        Verb::Workloads { all } => kubernetes::workloads(&client()?, out, *all).await,
        Verb::Volumes => volumes::volumes(&client()?, out).await,
        Verb::Migrate(args) => volumes::migrate(&client()?, out, args).await,
        Verb::Runs => runs::runs(&client()?, out).await,
        Verb::Rerun(args) => runs::rerun(&client()?, out, args).await,
        Verb::HandBack(args) => hand_back::hand_back(&client()?, out, args).await,
        Verb::Splits => reads::splits(&client()?, out).await,
        Verb::Explain { about, name: Some(name) } if about == "name" => dns::explain(client, out, name).await,
        Verb::Explain { about, name } => explain::explain(client, assets, out, about, name.as_deref()).await,
        Verb::Plan { config: Some(dir), lose, .. } => plan::offline(dir, lose, out),
        Verb::Plan { config: None, lose, price } => plan::live(&client()?, lose, price, out).await,
        Verb::Cost { verb } => cost::cost(client, out, verb.as_ref()).await,
        Verb::Notice(verb) => notice::notice(&context::resolve(&cli.global)?, verb).await,
        Verb::Drain(drain) => actions::drain(&client()?, out, drain).await,
        Verb::Restore(args) => actions::restore(&client()?, out, args).await,
        Verb::Token(verb) => token::token(&client()?, out, verb).await,
        Verb::Drains => actions::drains(&client()?, out).await,
        Verb::Evacuation(verb) => evacuation::evacuation(&client()?, out, verb).await,
        Verb::Drill(args) => drill::drill(&client()?, out, args).await,
        Verb::JoinToken { vantage, for_ms, reason } => {
            actions::join_token(&client()?, out, vantage, *for_ms, reason).await
        }
        Verb::Ramp { action, reason } => actions::ramp(&client()?, out, *action, reason).await,
        Verb::Provider(ProviderVerb::Api(args)) => actions::provider_api(&client()?, out, args).await,
        Verb::Automation(args) => actions::automation(&client()?, out, args).await,
        Verb::Events { follow, last, denied } => history::events(&client()?, out, *follow, *last, *denied).await,
        Verb::Audit(source) => history::audit(client, out, source).await,
        Verb::Report(verb) => report::report(client, out, verb).await,
        Verb::Incidents(args) => incidents::incidents(&client()?, out, args).await,
        Verb::Decisions => history::decisions(&client()?, out).await,
        Verb::Replay { id, source } => replay::replay(client, out, id, source).await,
        Verb::Store(StoreVerb::Backup { file, keep }) => store::backup(&client()?, out, file, *keep).await,
        Verb::Store(StoreVerb::Verify { file }) => store::verify(out, file),
        Verb::Config(verb) => config::config(client, out, verb).await,
        Verb::Rollouts => rollout::history(&client()?, out).await,
        Verb::Backtest(args) => backtest::backtest(out, args),
        Verb::Policy(verb) => policy::policy(out, verb),
        Verb::Approval(verb) => approvals::approval(&client()?, out, verb).await,
        Verb::Bundle(verb) => opa::bundle(&client()?, out, verb).await,
        Verb::DecisionLog(args) => opa::decision_log(&client()?, args).await,
        Verb::Bootstrap(args::BootstrapVerb::Envoy(args)) => bootstrap::envoy(args, &cli.global).await,
        Verb::Bootstrap(args::BootstrapVerb::Grpc(args)) => bootstrap::grpc(args, &cli.global),
        Verb::Patroni(verb) => patroni::command::patroni(&cli.global, verb).await,
        Verb::Pki(verb) => pki::pki(out, verb),
        Verb::Check { wait, dns } => check::check(&client()?, out, *wait, dns).await,
        Verb::Version => reads::version(&client()?, out).await,
        Verb::Commands => {
            output::stdout(&wrapped_help(&help::all_commands(Cli::command())));
            Ok(0)
        }
        Verb::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut Cli::command(), "tidegate", &mut script);
            output::stdout(&String::from_utf8_lossy(&script));
            Ok(0)
        }
    }
}
