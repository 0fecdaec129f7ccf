//! The flags that shape an installation on Kubernetes. One that a later run omits keeps its value.

use crate::args::generate::{Helm, InternalAnnotation, ServerCount};
use crate::failure::Failure;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tidegate_domain::Name;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct SavedFlags {
    namespace: Option<String>,
    /// Saved even if no flag named it, because the default follows the regions' costs.
    server_cluster: Option<String>,
    address: Option<String>,
    gossip_address: Option<String>,
    issuer: Option<String>,
    etcd_image: Option<String>,
    public_edges: Option<bool>,
    #[serde(default)]
    internal_annotation: Vec<InternalAnnotation>,
    #[serde(default)]
    allow_public: Vec<String>,
    /// The user's own values are there too.
    out: Option<PathBuf>,
}

impl SavedFlags {
    /// `server_cluster` is `None` for three sites.
    pub(super) fn of(args: &Helm, server_cluster: Option<&Name>) -> Self {
        Self {
            namespace: Some(args.namespace().to_owned()),
            server_cluster: server_cluster.map(ToString::to_string),
            address: args.address.clone(),
            gossip_address: args.gossip_address.clone(),
            issuer: args.issuer.as_ref().map(ToString::to_string),
            etcd_image: args.etcd_image.clone(),
            public_edges: args.public_edges,
            internal_annotation: args.internal_annotation.clone(),
            allow_public: args.allow_public.clone(),
            out: args.out.clone(),
        }
    }

    /// Adds the flags that `given` omits. Errors name `file` as the source of the saved ones.
    pub(super) fn complete(mut self, given: &Helm, file: &Path) -> Result<Helm, Failure> {
        if given.servers == Some(ServerCount::Three) {
            // These fit only the single server that the sites replace.
            self.server_cluster = None;
            self.gossip_address = None;
            self.address = self.address.filter(|host| host.parse::<Ipv4Addr>().is_err());
        }
        check_kept("namespace", self.namespace.as_deref(), given.namespace.as_deref(), file)?;
        let cluster = given.server_cluster.as_ref().map(Name::as_str);
        check_kept("server_cluster", self.server_cluster.as_deref(), cluster, file)?;
        let server_cluster = parse_name(self.server_cluster.as_deref(), file)?;
        let issuer = parse_name(self.issuer.as_deref(), file)?;

        let mut args = given.clone();
        args.namespace = args.namespace.or(self.namespace);
        args.server_cluster = args.server_cluster.or(server_cluster);
        args.address = args.address.or(self.address);
        args.gossip_address = args.gossip_address.or(self.gossip_address);
        args.issuer = args.issuer.or(issuer);
        args.etcd_image = args.etcd_image.or(self.etcd_image);
        args.public_edges = args.public_edges.or(self.public_edges);
        if args.internal_annotation.is_empty() {
            args.internal_annotation = self.internal_annotation;
        }
        if args.allow_public.is_empty() {
            args.allow_public = self.allow_public;
        }
        args.out = args.out.or(self.out);
        Ok(args)
    }
}

fn parse_name(saved: Option<&str>, file: &Path) -> Result<Option<Name>, Failure> {
    let parsed = saved.map(Name::new).transpose();
    parsed
        .map_err(|error| Failure::usage(format!("{} is damaged: {error}", file.display()), "restore it from your copy"))
}

fn check_kept(key: &str, saved: Option<&str>, given: Option<&str>, file: &Path) -> Result<(), Failure> {
    let (Some(saved), Some(given)) = (saved, given) else { return Ok(()) };
    if saved == given {
        return Ok(());
    }
    let flag = key.replace('_', "-");
    let what = format!("--{flag} {given} would start an empty store beside the one in {saved}; nothing was written");
    let next = format!("leave it out, or back up the store, uninstall, and change `{key}` in {}", file.display());
    Err(Failure::usage(what, next))
}
