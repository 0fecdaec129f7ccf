//! Cells that are given different global stores or a restored one, and a cell of another fleet that is given this one's.

use anyhow::{Result, ensure};
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use tidegate_api::{Cells, Status};
use tidegate_e2e::installation::{Installation, Server, ServerOptions};
use tidegate_e2e::testbed::{LISTEN_IP, free};
use tidegate_e2e::{TestEtcd, program};
use tidegate_harness::fleet_builder::FleetBuilder;

/// A fleet with the cells `one` and `two`, each of one server on a directory.
struct TwoCells {
    files: Installation,
    one: SocketAddr,
    two: SocketAddr,
}

impl TwoCells {
    fn new() -> Result<Self> {
        let fleet = Self { files: Installation::new()?, one: free(LISTEN_IP)?, two: free(LISTEN_IP)? };
        let mut cells = FleetBuilder::default();
        for (name, groups, server) in [("one", "edge-de", fleet.one), ("two", "", fleet.two)] {
            let spec = format!("{{ providers: [{name}], clientGroups: [{groups}], servers: ['http://{server}'] }}");
            cells.document("Cell", name, spec);
        }
        fs::write(fleet.files.file("fleet/cells.yaml"), cells.text())?;
        Ok(fleet)
    }

    fn options(&self, cell: &str, global_store: &str) -> ServerOptions {
        ServerOptions {
            store: self.files.file(&format!("store-{cell}")).display().to_string(),
            xds: Some(if cell == "one" { self.one } else { self.two }),
            flags: ["--cell", cell, "--global-store", global_store].map(str::to_owned).into(),
            env: Vec::new(),
        }
    }

    fn spawn(&self, cell: &str, global_store: &str) -> Result<Server<'_>> {
        self.files.spawn(&format!("server-{cell}"), &self.options(cell, global_store))
    }
}

fn state<'a>(cells: &'a Cells, name: &str) -> &'a str {
    cells.cells.iter().find(|cell| cell.name == name).map_or("", |cell| cell.state.as_str())
}

/// Waits until the server reports a problem that contains `fragment`, and returns its view of the cells.
async fn await_problem(server: &Server<'_>, fragment: &str) -> Result<Cells> {
    let has_problem = |cells: Cells| cells.problems.iter().any(|problem| problem.contains(fragment));
    server.await_json(&["cells"], has_problem).await?;
    server.json(&["cells"])
}

async fn await_agreement(server: &Server<'_>) -> Result<()> {
    let agree = |cells: Cells| cells.problems.is_empty() && cells.enforcement.summary == "enforced in all 2 cells";
    server.await_json(&["cells"], agree).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newcomer_with_another_global_store_is_refused() -> Result<()> {
    let Some(cluster) = TestEtcd::start().await? else { return Ok(()) };
    let right = cluster.etcd.store_url("/global");
    let mistyped = cluster.etcd.store_url("/globl");
    let fleet = TwoCells::new()?;
    let two = fleet.spawn("two", &mistyped)?;
    let one = fleet.spawn("one", &right)?;
    for (server, name) in [(&one, "one"), (&two, "two")] {
        let cells = await_problem(server, "uses another global store").await?;
        ensure!(cells.enforcement.summary != "enforced in all 2 cells", "cell {name}: {cells:?}");
    }
    drop(one);
    drop(two);

    let fleet = TwoCells::new()?;
    let right = cluster.etcd.store_url("/second");
    let one = fleet.spawn("one", &right)?;
    let mut two = fleet.spawn("two", &right)?;
    await_agreement(&one).await?;

    // The cell has lost its store, and comes back with the mistake.
    drop(two);
    fs::remove_dir_all(fleet.files.file("store-two"))?;
    fs::remove_file(fleet.files.file("store-two.newest"))?;
    two = fleet.spawn("two", &mistyped)?;
    ensure!(state(&await_problem(&two, "cell one uses another global store").await?, "two") == "joining");
    ensure!(state(&await_problem(&one, "cell two uses another global store").await?, "one") == "active");
    one.tidegate(&["automation", "pause", "--only", "economic", "--reason", "it still decides"]).await?;
    drop(two);
    two = fleet.spawn("two", &right)?;
    await_agreement(&two).await?;

    // Another fleet has a cell of the same name.
    let staging = TwoCells::new()?;
    let foreign = staging.spawn("two", &right)?;
    await_problem(&foreign, "belongs to another fleet").await?;
    await_agreement(&one).await?;

    // The identity moves with a backup.
    drop((one, two, foreign));
    let moved = cluster.etcd.store_url("/moved");
    for (store, flag) in [(&right, "--backup-global"), (&moved, "--restore-global")] {
        let mut command = Command::new(program("xds-server")?);
        let output = command.args(["--global-store", store, flag]).arg(fleet.files.file("global.backup")).output()?;
        ensure!(output.status.success(), "{output:?}");
    }
    // So does the owner. A running cell follows a store that was restored, but not that of another fleet.
    let foreign = staging.spawn("two", &cluster.etcd.store_url("/staging"))?;
    foreign.await_json(&["cells"], |cells: Cells| state(&cells, "two") == "active").await?;
    drop(foreign);
    await_problem(&staging.spawn("two", &moved)?, "belongs to another fleet").await?;
    let one = fleet.spawn("one", &moved)?;
    let two = fleet.spawn("two", &moved)?;
    let service = fleet.files.file("fleet/service.yaml");
    fs::write(&service, fs::read_to_string(&service)?.replace("timeout: 2s", "timeout: 3s"))?;
    one.tidegate(&["config", "reload", "--reason", "after the move"]).await?;
    let revision = one.json::<Cells>(&["cells"])?.revision;
    two.await_json(&["cells"], |cells: Cells| cells.revision == revision).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cells_that_started_apart_claim_no_enforcement_and_keep_their_heads() -> Result<()> {
    let Some(cluster) = TestEtcd::start().await? else { return Ok(()) };
    let right = cluster.etcd.store_url("/global");
    let mistyped = cluster.etcd.store_url("/globl");
    let fleet = TwoCells::new()?;
    for (cell, store) in [("one", &right), ("two", &mistyped)] {
        let alone = fleet.spawn(cell, store)?;
        alone.await_json(&["cells"], |cells: Cells| state(&cells, cell) == "active").await?;
    }
    let one = fleet.spawn("one", &right)?;
    let two = fleet.spawn("two", &mistyped)?;
    await_problem(&one, "no change of the configuration reaches it").await?;
    let is_waiting = |cells: Cells| state(&cells, "two") == "active" && cells.enforcement.waiting_for == ["two"];
    one.await_json(&["cells"], is_waiting).await?;

    // With only the flag corrected, the cell could write its own head over the fleet's.
    drop(two);
    await_problem(&fleet.spawn("two", &right)?, "on an empty --store").await?;
    fs::remove_dir_all(fleet.files.file("store-two"))?;
    fs::remove_file(fleet.files.file("store-two.newest"))?;
    let _two = fleet.spawn("two", &right)?;
    await_agreement(&one).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loss_of_every_store_brings_back_no_country_until_it_is_confirmed() -> Result<()> {
    let Some(cluster) = TestEtcd::start().await? else { return Ok(()) };
    let fleet = TwoCells::new()?;
    let dir = fleet.files.file("fleet").display().to_string();
    let backup = fleet.files.file("global.backup").display().to_string();
    let service = fleet.files.file("fleet/service.yaml");
    let wide = fs::read_to_string(&service)?;
    let narrow = wide.replace("[DE, NL]", "[DE]");
    let run = |flags: &[&str]| -> Result<()> {
        let output = Command::new(program("xds-server")?).args(flags).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    };
    let lost = cluster.etcd.store_url("/lost");
    let one = fleet.spawn("one", &lost)?;
    let two = fleet.spawn("two", &lost)?;
    await_agreement(&one).await?;
    run(&["--global-store", &lost, "--backup-global", &backup])?;
    drop((one, two));

    // The current files are given to the restore, while the servers' are old, and then only to the servers.
    for is_given_to_restore in [true, false] {
        for cell in ["one", "two"] {
            fs::remove_dir_all(fleet.files.file(&format!("store-{cell}")))?;
            fs::remove_file(fleet.files.file(&format!("store-{cell}.newest")))?;
        }
        fs::write(&service, &narrow)?;
        let restored = cluster.etcd.store_url(&format!("/restored-{is_given_to_restore}"));
        if is_given_to_restore {
            run(&["--global-store", &restored, "--restore-global", &backup, "--config", &dir])?;
            fs::write(&service, &wide)?;
        } else {
            run(&["--global-store", &restored, "--restore-global", &backup])?;
        }
        let servers = [fleet.spawn("one", &restored)?, fleet.spawn("two", &restored)?];
        let withholds =
            |status: Status| status.alarms.iter().any(|alarm| alarm.contains("shop/eu is not served in NL"));
        for server in &servers {
            server.await_json(&["status"], withholds).await?;
        }
        await_agreement(&servers[0]).await?;

        fs::write(&service, &narrow)?;
        let apply = ["config", "apply", &dir, "--yes", "--accept-gap", "--at-once", "--reason", "restored"];
        servers[0].tidegate(&apply).await?;
        for server in &servers {
            server.await_json(&["status"], |status: Status| !withholds(status)).await?;
        }
    }
    Ok(())
}
