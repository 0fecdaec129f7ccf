//! Signs and verifies both reports, and checks that an edit, a truncated archive and a foreign node are each caught.

use super::{DrillRun, EXIT_FINDING};
use crate::readiness::fleet::{ARCHIVE_DIR, TIMEOUT};
use crate::timeline::Icon;
use crate::wait::until_every;
use anyhow::{Context, Result, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use std::fs;
use std::time::Duration;

const EXIT_DAMAGED: i32 = 1;
const ARCHIVE_COPY: &str = "archive-copy";
/// A region in a country that the class forbids.
const FOREIGN_REGION: &str = "us-east4";
const FOREIGN_COUNTRY: &str = "US";

impl DrillRun<'_> {
    /// The reports cover the time from `began`.
    pub(super) async fn check_reports(&self, began: Timestamp) -> Result<()> {
        let residency = format!("report residency --from {began} --to now");
        self.show("report keygen auditor.key", 0).await?;
        let id = self.last_drill().await?.id;
        self.sign_and_verify(&format!("drill report {id}"), "drill.txt").await?;
        self.sign_and_verify(&residency, "residency.txt").await?;
        self.catch_edit("residency.txt").await?;
        self.catch_truncated_archive(&residency).await?;
        self.catch_foreign_node(&residency).await
    }

    async fn sign_and_verify(&self, command: &str, file: &str) -> Result<()> {
        self.show(&format!("{command} --file {file} --sign auditor.key"), 0).await?;
        self.timeline.block(&fs::read_to_string(self.fleet.deployment.paths.file(file))?);
        self.show(&format!("report verify {file} --key auditor.key.pub"), 0).await.map(drop)
    }

    async fn catch_edit(&self, file: &str) -> Result<()> {
        let path = self.fleet.deployment.paths.file(file);
        let text = fs::read_to_string(&path)?;
        ensure!(text.contains("NL"), "the report does not name the permitted country NL:\n{text}");
        fs::write(&path, text.replacen("NL", FOREIGN_COUNTRY, 1))?;
        self.timeline.log(Icon::Fault, "someone changes a permitted country in the signed report");
        self.show(&format!("report verify {file} --key auditor.key.pub"), EXIT_DAMAGED).await?;
        self.timeline.log(Icon::Passed, "the edit is caught");
        Ok(())
    }

    async fn catch_truncated_archive(&self, residency: &str) -> Result<()> {
        let paths = &self.fleet.deployment.paths;
        let copy = paths.file(ARCHIVE_COPY);
        fs::create_dir(&copy)?;
        // The server keeps archiving. The file `newest` is read first, so that the segment it names is in the copy.
        let newest = fs::read_to_string(paths.file(ARCHIVE_DIR).join("newest")).context("nothing was archived")?;
        fs::write(copy.join("newest"), &newest)?;
        for entry in fs::read_dir(paths.file(ARCHIVE_DIR))? {
            let entry = entry?;
            if entry.path().extension().is_some_and(|extension| extension == "zst") {
                fs::copy(entry.path(), copy.join(entry.file_name()))?;
            }
        }
        let offline = format!("{residency} --archive {ARCHIVE_COPY}");
        let whole = self.fleet.tidegate(&offline).await?;
        ensure!(whole.code == Some(0), "the report on the whole archive failed:\n{}", whole.printed());

        let segment = copy.join(newest.trim_end());
        let bytes = fs::read(&segment)?;
        fs::write(segment, &bytes[..bytes.len() / 2])?;
        self.timeline.log(Icon::Fault, "the last file in a copy of the archive loses its second half");
        self.show(&offline, EXIT_DAMAGED).await?;
        self.timeline.log(Icon::Passed, "the truncated archive is caught");
        Ok(())
    }

    async fn catch_foreign_node(&self, residency: &str) -> Result<()> {
        let label = format!("label node fake-0 --overwrite topology.kubernetes.io/region={FOREIGN_REGION}");
        self.fleet.kubectl(&label).await?;
        self.timeline.log(Icon::Fault, &format!("the node of the pods in GCP turns out to be in {FOREIGN_REGION}"));
        let as_json = format!("{residency} --format json");
        until_every(Duration::from_secs(1), "the report lists the foreign node", TIMEOUT, || async {
            let output = self.fleet.tidegate(&as_json).await?;
            let report: Value = serde_json::from_str(&output.stdout).with_context(|| output.printed())?;
            let mut violations = report["violations"].as_array().into_iter().flatten();
            ensure!(violations.any(|violation| violation["country"] == FOREIGN_COUNTRY), "{report}");
            Ok(())
        })
        .await?;
        self.show(residency, EXIT_FINDING).await?;
        self.timeline.log(Icon::Passed, "the foreign node is caught");
        Ok(())
    }
}
