//! The flags that name the global store, and the handle that they describe.

use super::backup;
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidegate_global::{GlobalStore, on_first_use, over};
use tidegate_store_consul::{Consul, ConsulAccess, ConsulLocation};
use tidegate_store_etcd::{Etcd, EtcdAccess, EtcdLocation};

#[derive(Debug, Clone, clap::Args)]
#[group(id = "global")]
pub(crate) struct Flags {
    /// Store for database records, locks and what cells agree on, which several groups of servers may share:
    /// `etcd://HOST:2379,HOST:2379/PREFIX` or `consul://HOST:8500,HOST:8500/PREFIX`. By default, records are in --store.
    #[arg(long, value_name = "etcd://...|consul://...")]
    global_store: Option<String>,
    /// PEM of the CA that signed the global store's certificates. Enables TLS.
    #[arg(long, value_name = "FILE", requires = "global_store")]
    global_store_ca: Option<PathBuf>,
    /// PEM of this server's client certificate for the global store.
    #[arg(long, value_name = "FILE", requires = "global_store_key", requires = "global_store_ca")]
    pub(crate) global_store_cert: Option<PathBuf>,
    /// PEM of its key, mode 0600.
    #[arg(long, value_name = "FILE", requires = "global_store_cert")]
    global_store_key: Option<PathBuf>,
    /// `USER:PASSWORD` for a global store in etcd on one line, mode 0600.
    #[arg(long, value_name = "FILE", requires = "global_store")]
    global_store_user: Option<PathBuf>,
    /// ACL token for a global store in Consul on one line, mode 0600.
    #[arg(long, value_name = "FILE", requires = "global_store")]
    global_store_token: Option<PathBuf>,
    /// Write a backup of the store given by --global-store to this new file, then exit.
    #[arg(long, value_name = "FILE", requires = "global_store", conflicts_with_all = ["restore", "restore_global"])]
    backup_global: Option<PathBuf>,
    /// Restore the database records, locks and cells' records from a file of --backup-global or `tidegate store backup` into the unused
    /// store given by --global-store, then exit. Stop all database agents first.
    /// If all cells have lost their stores too, traffic goes only to countries that both the backup and --config permit,
    /// until an admin applies a configuration. Without --config here, the first cell to join compares its own.
    #[arg(long, value_name = "FILE", requires = "global_store", conflicts_with = "restore")]
    restore_global: Option<PathBuf>,
}

impl Flags {
    pub(crate) fn secret_files(&self) -> Vec<PathBuf> {
        let files = [&self.global_store_key, &self.global_store_user, &self.global_store_token];
        files.into_iter().flatten().cloned().collect()
    }

    pub(crate) fn is_given(&self) -> bool {
        self.global_store.is_some()
    }

    /// Runs `--backup-global` or `--restore-global`, and returns whether either was given. Blocks.
    pub(crate) fn run_command(&self, config: Option<&Path>, insecure_plaintext: bool) -> Result<bool> {
        let Some(file) = self.backup_global.as_ref().or(self.restore_global.as_ref()) else { return Ok(false) };
        let store = self.open(insecure_plaintext)?.context("--global-store is required")?;
        if self.backup_global.is_some() {
            backup::write(&*store, file)?;
        } else {
            backup::restore(&*store, file, config)?;
        }
        Ok(true)
    }

    /// Checks the flags and the files that they name, without contacting the store. `None` without `--global-store`.
    pub(crate) fn open(&self, insecure_plaintext: bool) -> Result<Option<Arc<dyn GlobalStore>>> {
        let opened = self.global_store.as_deref().map(|url| self.open_url(url, insecure_plaintext)).transpose();
        // The backends' hints name the flags of --store.
        opened
            .map_err(|error| anyhow!("--global-store: {}", error.to_string().replace(" --store-", " --global-store-")))
    }

    fn open_url(&self, url: &str, insecure_plaintext: bool) -> Result<Arc<dyn GlobalStore>> {
        let Self { global_store_ca: ca, global_store_cert: certificate, global_store_key: key, .. } = self.clone();
        let user = self.global_store_user.clone();
        let token = self.global_store_token.clone();
        if url.starts_with(ConsulLocation::SCHEME) {
            ensure!(user.is_none(), "Consul has no passwords: use --global-store-token instead of --global-store-user");
            let access = ConsulAccess { ca, identity: certificate.zip(key), token, insecure_plaintext };
            return Ok(Arc::new(Consul::new(ConsulLocation { access, ..url.parse()? })?));
        }
        if !url.starts_with("etcd://") {
            bail!("unknown kind of store: write `etcd://HOST:2379/PREFIX` or `consul://HOST:8500/PREFIX`");
        }
        ensure!(token.is_none(), "etcd has no ACL tokens: use --global-store-user instead of --global-store-token");
        let access = EtcdAccess { ca, certificate, key, user, quota: None, insecure_plaintext };
        let location = EtcdLocation { access, ..url.parse()? };
        location.check()?;
        Ok(on_first_use(move || Ok(over(Arc::new(Etcd::open(location.clone())?)))))
    }
}

#[cfg(test)]
mod tests {
    use crate::flags::Cli;
    use clap::Parser;

    fn open(args: &[&str]) -> Result<(), String> {
        let cli = Cli::try_parse_from([&["xds-server", "--global-store"], args].concat()).unwrap();
        cli.serve.global.open(false).map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn unusable_flags_are_refused_with_a_fix() {
        for (args, fix) in [
            (&["redis://127.0.0.1:1"][..], "write `etcd://HOST:2379/PREFIX` or `consul://"),
            (&["etcd://192.0.2.1:2379"], "with --global-store-ca"),
            (&["consul://192.0.2.1:8500"], "with --global-store-ca"),
            (&["etcd://127.0.0.1:1", "--global-store-token", "file"], "use --global-store-user"),
            (&["consul://127.0.0.1:1", "--global-store-user", "file"], "use --global-store-token"),
        ] {
            let error = open(args).unwrap_err();
            assert!(error.contains(fix), "{error}");
        }
    }
}
