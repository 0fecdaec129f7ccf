//! The shipped example of a complete PostgreSQL setup.

use crate::databases::fault_test::{DATABASE_PERMITS, MISSING};
use anyhow::{Result, ensure};
use tidegate_e2e::skip;
use tidegate_harness::databases::postgres::unprivileged_command;
use tidegate_harness::databases::{DatabaseTestbed, Host, TestDatabase, output};
use tokio::process::Command;

#[tokio::test]
async fn example_script_fails_over_and_keeps_its_row() -> Result<()> {
    if !TestDatabase::is_available() {
        return skip(MISSING);
    }
    let _permit = DATABASE_PERMITS.acquire().await?;
    let testbed = DatabaseTestbed::on_loopback()?;
    for program in ["tidegate", "xds-server", "replica-agent"] {
        testbed.shared_program(program)?;
    }
    // The copy uses this testbed's addresses.
    let (folder, own) = (testbed.folder(), testbed.address(Host::Control)?.ip().to_string());
    let copy = r#"cp -r "$0" example && sed -i "s/127\.0\.61/${1%.*}/g" example/* && chmod -R a+rX example"#;
    let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/postgresql-example");
    output(Command::new("sh").current_dir(folder).args(["-c", copy, examples, &own])).await?;
    let path = format!("{}:{}", folder.display(), std::env::var("PATH")?);
    let printed = output(unprivileged_command(&folder.join("example/run.sh"), "TERM").env("PATH", path)).await?;
    ensure!(printed.contains("replaces pg-0 in epoch 2"), "{printed}");
    ensure!(printed.ends_with("written before the failover\nwritten after it\n"), "{printed}");
    Ok(())
}
