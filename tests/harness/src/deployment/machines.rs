//! Spot instances, each with its own backend and notice watcher, which are killed together.

use super::TestDeployment;
use crate::backend::BackendSpec;
use crate::paths::write_private;
use crate::server_api::ApiClient;
use crate::wait::until_some;
use std::time::Duration;
use tidegate_api::tokens::{Role, new_token};

impl TestDeployment {
    pub(super) fn start_machines(&mut self, site: &str, region: &BackendSpec) -> anyhow::Result<()> {
        for (name, address) in &region.endpoints {
            let spec = BackendSpec {
                workers: region.workers.div_ceil(region.endpoints.len()),
                raw: self.options.runs.join(format!("backend-{name}.jsonl")),
                control: self.control_socket(name),
                endpoints: [(name.clone(), *address)].into(),
                ..region.clone()
            };
            self.start_with_spec(&format!("backend {name}"), site, "backend", &spec)?;
        }
        Ok(())
    }

    /// The endpoints of a region.
    pub(crate) fn machines(&self, region: &str) -> Vec<String> {
        self.topology.regions.iter().filter(|r| r.name == region).flat_map(|r| r.endpoints.keys().cloned()).collect()
    }

    /// Starts the watchers and waits until each has reached its `metadata` service.
    pub(crate) async fn start_watchers(
        &mut self,
        region: &str,
        metadata: impl Fn(&str) -> String,
    ) -> anyhow::Result<()> {
        let (api, limit) = (self.topology.servers[0].api, Duration::from_secs(30));
        let mut lines = std::fs::read_to_string(&self.secrets.tokens)?;
        let mut add_token = |subject: &str, role| {
            let (token, line) = new_token(subject, role, None)?;
            lines += &format!("{line}\n");
            anyhow::Ok(token)
        };
        for machine in self.machines(region) {
            write_private(&self.paths.file(&format!("{machine}.token")), &add_token(&machine, Role::Machine)?)?;
        }
        // This token is written last, so the server has read the others once it accepts this one.
        let viewer = ApiClient::new(&[api], &add_token("onlooker", Role::Viewer)?)?;
        write_private(&self.secrets.tokens, &lines)?;
        until_some("the server has read the new tokens", limit, || async { viewer.status().await.ok() }).await?;
        for machine in self.machines(region) {
            let mut args = ["notice", "watch", &machine, "--cloud=azure"].map(str::to_owned).to_vec();
            args.extend([format!("--metadata={}", metadata(&machine)), format!("--server=http://{api}")]);
            args.push(format!("--token-file={}", self.paths.file(&format!("{machine}.token")).display()));
            let (name, program) = (format!("watcher {machine}"), self.paths.program("tidegate")?);
            self.start(&self.paths.process(&name, region, program, args))?;
        }
        for name in self.machines(region).iter().map(|machine| format!("watcher {machine}")) {
            let connected =
                until_some(&name, limit, || async { self.log_tail(&name).contains("service answers").then_some(()) });
            connected.await.map_err(|e| anyhow::anyhow!("{e}\n{}", self.log_tail(&name)))?;
        }
        Ok(())
    }
}
