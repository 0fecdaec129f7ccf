//! Connects to the store that holds the database's record.

use crate::args::MemberArgs;
use anyhow::{Context, ensure};
use std::sync::Arc;
use tidegate_global::GlobalStore;
use tidegate_store_consul::{Consul, ConsulAccess, ConsulLocation};
use tidegate_store_etcd::{Etcd, EtcdAccess, EtcdLocation};

/// Connects to the store, waiting until it responds.
pub(crate) async fn store(args: &MemberArgs) -> anyhow::Result<Arc<dyn GlobalStore>> {
    let url = args.store.as_ref().context("--store is missing")?;
    let access = EtcdAccess { insecure_plaintext: args.insecure_plaintext, ..args.store_access.clone() };
    if url.starts_with(ConsulLocation::SCHEME) {
        let EtcdAccess { ca, certificate, key, user, quota: _, insecure_plaintext } = access;
        ensure!(user.is_none(), "Consul has no passwords: use --store-token instead of --store-user");
        let token = args.store_token.clone();
        let access = ConsulAccess { ca, identity: certificate.zip(key), token, insecure_plaintext };
        return Ok(Arc::new(Consul::wait_for(ConsulLocation { access, ..url.parse()? }).await?));
    }
    ensure!(args.store_token.is_none(), "--store-token needs --store consul://...; for etcd use --store-user");
    Ok(tidegate_global::over(Arc::new(Etcd::wait_for(EtcdLocation { access, ..url.parse()? }).await?)))
}
