//! A server on the embedded store, the backup and the audit archive of each release.

use super::{Release, V0_2, V0_3, V0_4, Workspace, free_address, json_output};
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::process::Command;
use tidegate_api::{Audit, Drains, Replay, Rollouts, Splits, Status};
use tidegate_e2e::testbed::{TIMEOUT, client};
use tidegate_e2e::{Process, program, until};

/// What happened in the run that left a release's `server` directory.
struct Run {
    release: Release,
    /// Everything that the operator did.
    actions: &'static [&'static str],
    /// The number of actions in the archive, which has the first ones.
    archived_actions: usize,
    archived: JournalEnd,
    stored: JournalEnd,
    last_generation: u64,
    /// The ID of the drain that is still in force.
    drain: u64,
    /// The ID of the rollout from the first revision to the second.
    rollout: u64,
    first_revision: &'static str,
    second_revision: &'static str,
}

/// The numbers of a journal's last entry and last decision.
struct JournalEnd {
    entry: u64,
    decision: u64,
}

const RUN_0_2: Run = Run {
    release: V0_2,
    actions: &[
        "alice asked to drain one (drain 23): maintenance.",
        "alice restored one: maintenance is over.",
        "alice replaced configuration 88fe13a1de13 by 05fefbbd611d, with --accept-gap: a longer timeout.",
        "alice asked to drain two/b (drain 48): a long repair.",
    ],
    archived_actions: 3,
    archived: JournalEnd { entry: 37, decision: 9 },
    stored: JournalEnd { entry: 52, decision: 11 },
    last_generation: 11,
    drain: 48,
    rollout: 35,
    first_revision: "88fe13a1de13",
    second_revision: "05fefbbd611d",
};

const RUN_0_3: Run = Run {
    release: V0_3,
    actions: &[
        "alice asked to drain one (drain 16): maintenance.",
        "alice restored one: maintenance is over.",
        "alice sent configuration fd3dcb43356a to canary edge proxy (rollout 26): a longer timeout.",
        "alice replaced configuration 1f750a047420 by fd3dcb43356a, with --accept-gap (not protected: if outside \
         fails, eu.gslb.shop.test would have no live, permitted edge; list a group that runs elsewhere; if outside/x \
         fails, eu.gslb.shop.test would have no live, permitted edge; list a group that runs elsewhere): a longer \
         timeout.",
        "alice created token:ci/alice (ID d1f6ec8f55cbf6ae) as viewer without expiry: a pipeline.",
        "alice created token:leaked/alice (ID 9132787d349fa794) as viewer without expiry: a script.",
        "alice created token:deploy/alice (ID 093db35013cedfc9) as operator of `shop` until 2027-01-01 21:38:39 UTC: \
         a release.",
        "alice revoked token:leaked/alice (ID 9132787d349fa794): it leaked.",
        "alice asked to drain one until 2027-01-01 20:38:50 UTC (drain 51): a rehearsal.",
        "alice asked to drain two/b (drain 77): a long repair.",
        "alice requested a backup of the store from server-1 at 2027-01-01 20:39:51 UTC.",
    ],
    archived_actions: 4,
    archived: JournalEnd { entry: 32, decision: 7 },
    stored: JournalEnd { entry: 82, decision: 16 },
    last_generation: 15,
    drain: 77,
    rollout: 26,
    first_revision: "1f750a047420",
    second_revision: "fd3dcb43356a",
};

const RUN_0_4: Run = Run {
    release: V0_4,
    actions: &[
        "alice asked to drain one (drain 17): maintenance.",
        "alice restored one: maintenance is over.",
        "alice sent configuration fd3dcb43356a to canary edge proxy (rollout 27): a longer timeout.",
        "alice replaced configuration 1f750a047420 by fd3dcb43356a, with --accept-gap (not protected: if outside \
         fails, eu.gslb.shop.test would have no live, permitted edge; list a group that runs elsewhere; if outside/x \
         fails, eu.gslb.shop.test would have no live, permitted edge; list a group that runs elsewhere): a longer \
         timeout.",
        "alice created token:ci/alice (ID 64e17619df048443) as viewer without expiry: a pipeline.",
        "alice created token:leaked/alice (ID b290cb51ee6818de) as viewer without expiry: a script.",
        "alice created token:deploy/alice (ID db9023e786ad871f) as operator of `shop` until 2027-01-09 03:57:04 UTC: \
         a release.",
        "alice revoked token:leaked/alice (ID b290cb51ee6818de): it leaked.",
        "alice asked to drain one until 2027-01-09 02:57:24 UTC (drain 51): a rehearsal.",
        "alice asked to drain two/b (drain 83): a long repair.",
        "alice requested a backup of the store from server-1 at 2027-01-09 02:58:21 UTC.",
    ],
    archived_actions: 4,
    archived: JournalEnd { entry: 33, decision: 7 },
    stored: JournalEnd { entry: 88, decision: 16 },
    last_generation: 15,
    drain: 83,
    rollout: 27,
    first_revision: "1f750a047420",
    second_revision: "fd3dcb43356a",
};

/// JSON output of `tidegate replay`. The command fails if a decision was altered or broke the residency rules.
#[derive(Deserialize)]
struct Replayed {
    replays: Vec<Replay>,
}

impl Replayed {
    /// Checks that the decisions from 1 to `last` are there, and show as made by `release`.
    fn assert_made_by(&self, release: Release, last: u64) {
        let ids: Vec<u64> = self.replays.iter().map(|replay| replay.id).collect();
        assert!(ids.starts_with(&Vec::from_iter(1..=last)), "{ids:?}");
        for replay in self.replays.iter().filter(|replay| replay.id <= last) {
            assert_eq!(replay.other_planner.as_deref(), Some(release.planner), "{replay:?}");
        }
    }
}

/// The descriptions of the operator's actions in an audit whose chain is intact.
fn actions(audit: &Audit) -> Vec<&str> {
    assert!(audit.chain_intact, "{audit:?}");
    let by_operator = audit.actions.iter().filter(|action| action.text.starts_with("alice "));
    by_operator.map(|action| action.text.as_str()).collect()
}

pub(super) struct Server {
    process: Process,
    api: SocketAddr,
    pub(super) workspace: Workspace,
}

impl Server {
    /// Starts a server on the embedded store of the workspace's release, with further `flags`.
    pub(super) async fn on_embedded_store(workspace: Workspace, flags: &str) -> Result<Self> {
        let compressed = File::open(workspace.release.fixture("server/store.redb.zst"))?;
        workspace.write("store/store.redb", zstd::decode_all(compressed)?)?;
        workspace.copy("server/store.newest", "store.newest")?;
        Self::start(workspace, flags).await
    }

    /// Restores the backup of `release`, and starts a server on the result.
    pub(super) async fn on_restored_backup(release: Release) -> Result<Self> {
        let workspace = Workspace::new(release)?;
        workspace.copy("server/store.backup", "store.backup")?;
        let mut restore = workspace.start("xds-server", "--store ./store --restore ./store.backup")?;
        ensure!(restore.wait_for_exit(TIMEOUT).await?.success(), "{}", restore.printed());
        Self::start(workspace, "").await
    }

    /// Starts a server on the workspace's `store`, with the release's archive, tokens and keyring, and waits until it
    /// has a plan. Its `--config` is the fleet's first revision, so the second can only come from the store.
    async fn start(workspace: Workspace, flags: &str) -> Result<Self> {
        for name in ["fleet", "store-archive", "tokens", "token", "keyring"] {
            workspace.copy(&format!("server/{name}"), name)?;
        }
        let api = free_address()?;
        let addresses = format!("--api {api} --xds {} --gossip {}", free_address()?, free_address()?);
        let args =
            format!("--config ./fleet --store ./store --tokens ./tokens --keyring ./keyring {addresses} {flags}");
        let server = Self { process: workspace.start("xds-server", &args)?, api, workspace };
        let serving = until("the server has a plan", TIMEOUT, || async { server.cli::<Splits>(&["splits"]) });
        serving.await.with_context(|| server.process.printed())?;
        Ok(server)
    }

    /// Kills the server, and starts another on its store.
    pub(super) async fn restart(mut self) -> Result<Self> {
        self.process.sigkill()?;
        Self::start(self.workspace, "").await
    }

    /// GETs an API path with the token in the fixture `token_file`.
    pub(super) async fn get_as(&self, token_file: &str, path: &str) -> Result<reqwest::Response> {
        let token = fs::read_to_string(self.workspace.release.fixture(token_file))?;
        let request = client()?.get(format!("http://{}{path}", self.api));
        Ok(request.bearer_auth(token.trim()).send().await?)
    }

    /// GETs an API path as the admin, and parses the response.
    pub(super) async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let response = self.get_as("server/token", path).await?.error_for_status()?;
        Ok(serde_json::from_str(&response.text().await?)?)
    }

    pub(super) fn cli<T: DeserializeOwned>(&self, args: &[&str]) -> Result<T> {
        let mut tidegate = Command::new(program("tidegate")?);
        tidegate.env("TIDEGATE_SERVER", format!("http://{}", self.api));
        tidegate.env("TIDEGATE_TOKEN_FILE", self.workspace.path("token"));
        json_output(tidegate.args(args))
    }

    /// Checks the plan, the drain, the configuration and the history. Returns the plan's generation.
    fn check_state(&self, run: &Run) -> Result<u64> {
        let plan: Splits = self.cli(&["splits"])?;
        let weights = plan.splits.iter().flat_map(|split| &split.weights).filter(|weight| weight.share_bps > 0);
        let shares: Vec<_> = weights.map(|weight| (weight.region.as_str(), weight.share_bps)).collect();
        assert_eq!(shares, [("one/a", 6_000), ("two/c", 4_000)]);

        let Drains { drains, .. } = self.cli(&["drains"])?;
        let drains: Vec<_> = drains.iter().map(|drain| (drain.id, &*drain.location, &*drain.reason)).collect();
        assert_eq!(drains, [(run.drain, "two/b", "a long repair")]);

        assert_eq!(self.cli::<Status>(&["status"])?.fleet, run.second_revision);
        let Rollouts { rollouts, .. } = self.cli(&["config", "history"])?;
        let rollout = rollouts.iter().find(|rollout| rollout.id == run.rollout).context("the rollout is lost")?;
        assert_eq!(rollout.reason, "a longer timeout");
        assert_eq!((rollout.from.as_str(), rollout.to.as_str()), (run.first_revision, run.second_revision));

        let audit: Audit = self.cli(&["audit"])?;
        assert_eq!(actions(&audit), run.actions);
        assert!(audit.entries_checked >= run.stored.entry, "{audit:?}");
        self.cli::<Replayed>(&["replay", "all"])?.assert_made_by(run.release, run.stored.decision);
        Ok(plan.generation)
    }
}

#[tokio::test]
async fn server_resumes_from_the_embedded_store_of_0_2() -> Result<()> {
    let workspace = Workspace::new(V0_2)?;
    workspace.copy("cost/books", "store-cost/books")?;
    let server = Server::on_embedded_store(workspace, "").await?;
    assert!(server.check_state(&RUN_0_2)? >= RUN_0_2.last_generation);
    // A server that cannot read its cost state starts anyway, and only sets the file aside.
    assert!(!server.workspace.path("store-cost/books.damaged").exists(), "{}", server.process.printed());
    Ok(())
}

#[tokio::test]
async fn server_resumes_from_the_embedded_stores_of_later_releases() -> Result<()> {
    for run in [RUN_0_3, RUN_0_4] {
        let server = Server::on_embedded_store(Workspace::new(run.release)?, "").await?;
        assert!(server.check_state(&run)? >= run.last_generation);
    }
    Ok(())
}

#[tokio::test]
async fn server_resumes_from_restored_backups() -> Result<()> {
    for run in [RUN_0_2, RUN_0_3, RUN_0_4] {
        let server = Server::on_restored_backup(run.release).await?;
        assert!(server.check_state(&run)? > run.last_generation);
    }
    Ok(())
}

#[test]
fn archives_verify_and_replay_without_a_server() -> Result<()> {
    [RUN_0_2, RUN_0_3, RUN_0_4].iter().try_for_each(check_archive)
}

fn check_archive(run: &Run) -> Result<()> {
    let tidegate = program("tidegate")?;
    let archive = run.release.fixture("server/store-archive");
    let audit: Audit = json_output(Command::new(&tidegate).args(["audit", "--archive"]).arg(&archive))?;
    assert_eq!(actions(&audit), run.actions[..run.archived_actions]);
    assert_eq!(audit.entries_checked, run.archived.entry);
    let replayed: Replayed = json_output(Command::new(&tidegate).args(["replay", "all", "--archive"]).arg(&archive))?;
    replayed.assert_made_by(run.release, run.archived.decision);
    Ok(())
}
