//! A server on the embedded store, the backup and the audit archive of 0.2.0.

use super::{Workspace, fixture, free_address};
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::fs::File;
use std::net::SocketAddr;
use std::process::Command;
use tidegate_api::{Audit, Drains, Replay, Rollouts, Splits, Status};
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Process, program, until};

/// Everything that the operator did. The archive has the first three, which were pruned from the store.
const ACTIONS: [&str; 4] = [
    "alice asked to drain one (drain 23): maintenance.",
    "alice restored one: maintenance is over.",
    "alice replaced configuration 88fe13a1de13 by 05fefbbd611d, with --accept-gap: a longer timeout.",
    "alice asked to drain two/b (drain 48): a long repair.",
];
const LAST_GENERATION: u64 = 11;

/// JSON output of `tidegate replay`.
#[derive(Deserialize)]
struct Replayed {
    replays: Vec<Replay>,
}

impl Replayed {
    /// Checks that the decisions from 1 to `last` are there, and that all replay identically.
    fn assert_identical_up_to(&self, last: u64) {
        let ids: Vec<u64> = self.replays.iter().map(|replay| replay.id).collect();
        assert!(ids.starts_with(&Vec::from_iter(1..=last)), "{ids:?}");
        assert!(self.replays.iter().all(|replay| replay.same), "{:?}", self.replays);
    }
}

/// The descriptions of the operator's actions in an audit whose chain is intact.
fn actions(audit: &Audit) -> Vec<&str> {
    assert!(audit.chain_intact, "{audit:?}");
    let by_operator = audit.actions.iter().filter(|action| action.text.starts_with("alice "));
    by_operator.map(|action| action.text.as_str()).collect()
}

fn json_output<T: DeserializeOwned>(tidegate: &mut Command) -> Result<T> {
    let output = tidegate.args(["--output", "json"]).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

struct Server {
    process: Process,
    api: SocketAddr,
    workspace: Workspace,
}

impl Server {
    /// Starts a server on the workspace's `store`, with the archive, tokens and keyring of 0.2.0. Its `--config` is the
    /// fleet's first revision, so the second can only come from the store.
    fn start(workspace: Workspace) -> Result<Self> {
        for name in ["fleet", "store-archive", "tokens", "token", "keyring"] {
            workspace.copy(&format!("server/{name}"), name)?;
        }
        let api = free_address()?;
        let addresses = format!("--api {api} --xds {} --gossip {}", free_address()?, free_address()?);
        let args = format!("--config ./fleet --store ./store --tokens ./tokens --keyring ./keyring {addresses}");
        Ok(Self { process: workspace.start("xds-server", &args)?, api, workspace })
    }

    fn cli<T: DeserializeOwned>(&self, args: &[&str]) -> Result<T> {
        let mut tidegate = Command::new(program("tidegate")?);
        tidegate.env("TIDEGATE_SERVER", format!("http://{}", self.api));
        tidegate.env("TIDEGATE_TOKEN_FILE", self.workspace.path("token"));
        json_output(tidegate.args(args))
    }

    /// Checks the plan, the drain, the configuration and the history. Returns the plan's generation.
    async fn check_state(&self) -> Result<u64> {
        let serving = until("the server has a plan", TIMEOUT, || async { self.cli::<Splits>(&["splits"]) });
        let plan = serving.await.with_context(|| self.process.printed())?;
        let weights = plan.splits.iter().flat_map(|split| &split.weights).filter(|weight| weight.share_bps > 0);
        let shares: Vec<_> = weights.map(|weight| (weight.region.as_str(), weight.share_bps)).collect();
        assert_eq!(shares, [("one/a", 6_000), ("two/c", 4_000)]);

        let Drains { drains, .. } = self.cli(&["drains"])?;
        let drains: Vec<_> = drains.iter().map(|drain| (drain.id, &*drain.location, &*drain.reason)).collect();
        assert_eq!(drains, [(48, "two/b", "a long repair")]);

        assert_eq!(self.cli::<Status>(&["status"])?.fleet, "05fefbbd611d");
        let Rollouts { rollouts, .. } = self.cli(&["config", "history"])?;
        let rollout = rollouts.iter().find(|rollout| rollout.id == 35).context("the rollout is lost")?;
        assert_eq!(rollout.reason, "a longer timeout");
        assert_eq!((rollout.from.as_str(), rollout.to.as_str()), ("88fe13a1de13", "05fefbbd611d"));

        let audit: Audit = self.cli(&["audit"])?;
        assert_eq!(actions(&audit), ACTIONS);
        assert!(audit.entries_checked >= 52, "{audit:?}");
        self.cli::<Replayed>(&["replay", "all"])?.assert_identical_up_to(11);
        Ok(plan.generation)
    }
}

#[tokio::test]
async fn server_resumes_from_the_embedded_store() -> Result<()> {
    let workspace = Workspace::new()?;
    workspace.write("store/store.redb", zstd::decode_all(File::open(fixture("server/store.redb.zst"))?)?)?;
    workspace.copy("server/store.newest", "store.newest")?;
    workspace.copy("cost/books", "store-cost/books")?;
    let server = Server::start(workspace)?;
    assert!(server.check_state().await? >= LAST_GENERATION);
    // A server that cannot read its cost state starts anyway, and only sets the file aside.
    assert!(!server.workspace.path("store-cost/books.damaged").exists(), "{}", server.process.printed());
    Ok(())
}

#[tokio::test]
async fn server_resumes_from_the_restored_backup() -> Result<()> {
    let workspace = Workspace::new()?;
    workspace.copy("server/store.backup", "store.backup")?;
    let mut restore = workspace.start("xds-server", "--store ./store --restore ./store.backup")?;
    ensure!(restore.wait_for_exit(TIMEOUT).await?.success(), "{}", restore.printed());
    assert!(Server::start(workspace)?.check_state().await? > LAST_GENERATION);
    Ok(())
}

#[test]
fn archive_verifies_and_replays_without_a_server() -> Result<()> {
    let tidegate = program("tidegate")?;
    let archive = fixture("server/store-archive");
    let audit: Audit = json_output(Command::new(&tidegate).args(["audit", "--archive"]).arg(&archive))?;
    assert_eq!(actions(&audit), ACTIONS[..3]);
    assert_eq!(audit.entries_checked, 37);
    let replayed: Replayed = json_output(Command::new(&tidegate).args(["replay", "all", "--archive"]).arg(&archive))?;
    replayed.assert_identical_up_to(9);
    Ok(())
}
