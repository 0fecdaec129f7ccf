//! A running program's certificates: loaded at startup, reloaded on change, and exposed as metrics.
//!
//! If new files are unusable, the last good certificates stay. Existing connections are not affected.

use crate::certificate::day;
use crate::follow::{ReloadStatus, poll_forever};
use crate::loaded::{LoadedTls, PortProtocol};
use crate::role::{ComponentId, ComponentRole};
use crate::{IdentityError, TlsArgs, expect};
use arc_swap::ArcSwapOption;
use prometheus::IntGaugeVec;
use rustls::{ClientConfig, ServerConfig};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_process::metrics::Registry;

/// Certificates in use.
#[derive(Debug)]
pub struct Identity {
    args: TlsArgs,
    /// The role and name that the certificate must have. `None` accepts any certificate, or none.
    wanted: Option<(ComponentRole, Option<String>)>,
    loaded: ArcSwapOption<LoadedTls>,
    reload_status: Mutex<ReloadStatus>,
    /// Connections that were refused, by reason.
    refused: Mutex<BTreeMap<&'static str, u64>>,
    /// Other certificates that the program presents, by label. Their expiry is reported too.
    others: Mutex<BTreeMap<&'static str, PathBuf>>,
    /// The certificates that connected clients presented. An entry dies with its connection.
    clients: Mutex<Vec<Weak<ClientCertificate>>>,
}

/// The certificate with which a client opened a connection.
#[derive(Debug)]
pub(crate) struct ClientCertificate {
    pub(crate) component: ComponentId,
    /// End of validity, in seconds since 1970.
    pub(crate) not_after: i64,
}

/// Seconds since 1970.
fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_secs()).unwrap_or(i64::MAX))
}

impl Identity {
    /// Loads the certificates that the flags name, or returns `None` if there are none. They must be for `role`, and
    /// for `name` if given.
    pub fn open(args: &TlsArgs, role: ComponentRole, name: Option<&str>) -> Result<Option<Arc<Self>>, IdentityError> {
        let Some(identity) = Self::unloaded(args, Some((role, name.map(str::to_owned))))? else { return Ok(None) };
        identity.install(args.read()?)?;
        Ok(Some(Arc::new(identity)))
    }

    /// Like [`Self::open`], for a component that is useful without servers and must start while its files are being
    /// replaced. File errors are logged and the files are polled again; only inconsistent flags fail.
    pub fn open_or_wait(
        args: &TlsArgs,
        role: ComponentRole,
        name: Option<&str>,
    ) -> Result<Option<Arc<Self>>, IdentityError> {
        let Some(identity) = Self::unloaded(args, Some((role, name.map(str::to_owned))))? else { return Ok(None) };
        if let Err(error) = args.read().and_then(|files| identity.install(files)) {
            tracing::error!("no server can be reached until this is fixed: {error}");
            *identity.reload_status() = ReloadStatus { error: Some(error), logged: true };
        }
        Ok(Some(Arc::new(identity)))
    }

    /// Loads a certificate of any role, or only the trusted CAs, for a program that anybody may run.
    pub fn open_any_role(args: &TlsArgs) -> Result<Option<Self>, IdentityError> {
        let Some(identity) = Self::unloaded(args, None)? else { return Ok(None) };
        identity.install(args.read()?)?;
        Ok(Some(identity))
    }

    /// Checks the flags and returns an identity whose files are not read yet, or `None` if TLS is not configured.
    fn unloaded(
        args: &TlsArgs,
        wanted: Option<(ComponentRole, Option<String>)>,
    ) -> Result<Option<Self>, IdentityError> {
        if !args.is_given() {
            return Ok(None);
        }
        args.check(wanted.as_ref().map(|(role, _)| *role))?;
        let loaded = ArcSwapOption::empty();
        Ok(Some(Self {
            args: args.clone(),
            wanted,
            loaded,
            reload_status: Mutex::default(),
            refused: Mutex::default(),
            others: Mutex::default(),
            clients: Mutex::default(),
        }))
    }

    fn reload_status(&self) -> MutexGuard<'_, ReloadStatus> {
        self.reload_status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if the files hold another component's certificate. Files that cannot be loaded pass, because they may be
    /// in the middle of a replacement.
    pub fn check_owner(&self) -> Result<(), IdentityError> {
        match self.args.read().and_then(|files| LoadedTls::of(&self.args, files)) {
            Ok(loaded) => self.validate_owner(&loaded),
            Err(_) => Ok(()),
        }
    }

    /// Rejects a certificate for another role or name.
    fn validate_owner(&self, loaded: &LoadedTls) -> Result<(), IdentityError> {
        let Some(own) = &loaded.own else { return Ok(()) };
        let file = self.args.cert_path();
        if let Some((role, name)) = &self.wanted {
            let component = own.component.as_ref().ok_or_else(|| {
                let subject = own.certificate.display_name();
                let hint = role.issued_by();
                IdentityError::new(format!(
                    "{file}: the certificate of `{subject}` names no Tidegate component: {hint} issues one that does, \
                     and --tls-role maps the ids of another PKI to roles"
                ))
            })?;
            expect(Some(&component.to_string()), *role, name.as_deref())
                .map_err(|why| IdentityError::new(format!("{file}: {why}")))?;
        }
        Ok(())
    }

    /// Rejects another component's certificate, and an expired one while the current one is still valid.
    fn validate(&self, loaded: &LoadedTls) -> Result<(), IdentityError> {
        self.validate_owner(loaded)?;
        let Some(own) = &loaded.own else { return Ok(()) };
        if own.certificate.not_after > now() {
            return Ok(());
        }
        let file = self.args.cert_path();
        let message = format!("the certificate in {file} expired on {}: replace it", day(own.certificate.not_after));
        if self.expiry().is_some_and(|expiry| expiry > now()) {
            return Err(IdentityError::new(message));
        }
        tracing::error!("{message}; until then no peer accepts this program");
        Ok(())
    }

    fn install(&self, files: crate::access::TlsFiles) -> Result<(), IdentityError> {
        let loaded = LoadedTls::of(&self.args, files)?;
        self.validate(&loaded)?;
        if let Some(own) = &loaded.own {
            tracing::info!(
                id = own.certificate.display_name(),
                until = day(own.certificate.not_after),
                "certificate read"
            );
        }
        self.loaded.store(Some(Arc::new(loaded)));
        Ok(())
    }

    /// Returns the certificates in use, or the reason that there are none.
    pub(crate) fn loaded(&self) -> Result<Arc<LoadedTls>, IdentityError> {
        let load_error = || {
            self.reload_status().error.clone().unwrap_or_else(|| IdentityError::new("no certificate has been read yet"))
        };
        self.loaded.load_full().ok_or_else(load_error)
    }

    /// Reloads the files once if they changed and are valid. Blocks on the disk.
    pub fn reload(&self) {
        let found = self.args.read().and_then(|files| {
            let is_unchanged = self.loaded.load().as_ref().is_some_and(|loaded| loaded.files == files);
            if is_unchanged { Ok(()) } else { self.install(files) }
        });
        let error = self.reload_status().record(found);
        if let Some(error) = error {
            tracing::error!("changed certificates are refused; the previous ones stay in use: {error}");
        }
    }

    /// Polls the files forever, if there are any.
    pub async fn watch(identity: Option<Arc<Self>>) {
        let Some(identity) = identity else { return std::future::pending().await };
        poll_forever("the certificates", move || identity.reload()).await;
    }

    /// The certificate's expiry in seconds since 1970, or `None` without one.
    #[must_use]
    pub fn expiry(&self) -> Option<i64> {
        self.loaded.load().as_ref()?.own.as_ref().map(|own| own.certificate.not_after)
    }

    /// Whole days until the first certificate expires, negative if it has. `None` without one.
    #[must_use]
    pub fn days_left(&self) -> Option<i64> {
        let own = self.expiry();
        let earliest = self.other_expiries().into_values().chain(own).min()?;
        Some((earliest - now()).div_euclid(86_400))
    }

    /// Includes the certificate in `file` in [`Self::days_left`] and the metrics, with `label` as the value of
    /// the metric's `of` label.
    pub fn track_expiry(&self, label: &'static str, file: &Path) {
        self.others.lock().unwrap_or_else(PoisonError::into_inner).insert(label, file.to_owned());
    }

    fn other_expiries(&self) -> BTreeMap<&'static str, i64> {
        let others = self.others.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut expiries = BTreeMap::new();
        for (label, file) in others {
            if let Ok(certificate) = crate::ca::issued(&file) {
                expiries.insert(label, certificate.not_after);
            }
        }
        expiries
    }

    /// Includes a client in [`Self::expired_clients`] for as long as the certificate is held.
    pub(crate) fn track_client(&self, certificate: &Arc<ClientCertificate>) {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        // Closed connections are dropped only before the list would grow, so that a wave of connections stays cheap.
        if clients.len() == clients.capacity() {
            clients.retain(|client| client.strong_count() > 0);
        }
        clients.push(Arc::downgrade(certificate));
    }

    /// The proxies, probers and cluster agents that are still connected with an expired certificate, as `ROLE/NAME`.
    #[must_use]
    pub fn expired_clients(&self) -> Vec<String> {
        let now = now();
        let clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        let expired = clients.iter().filter_map(Weak::upgrade).filter(|client| client.not_after < now);
        let names: BTreeSet<String> = expired.map(|client| client.component.to_string()).collect();
        names.into_iter().collect()
    }

    /// The certificate's role and name.
    #[must_use]
    pub fn component(&self) -> Option<ComponentId> {
        self.loaded.load().as_ref()?.own.as_ref()?.component.clone()
    }

    /// Server id patterns for Envoy: (text, whether it is a prefix).
    #[must_use]
    pub fn servers(&self) -> Vec<(String, bool)> {
        self.loaded.load().as_ref().map_or_else(Vec::new, |loaded| loaded.roles.servers())
    }

    /// Returns the current server configuration for this protocol.
    pub(crate) fn server_config(&self, protocol: PortProtocol) -> Result<Arc<ServerConfig>, IdentityError> {
        let loaded = self.loaded()?;
        let config = match protocol {
            PortProtocol::Grpc => loaded.grpc.clone(),
            PortProtocol::Http => loaded.http.clone(),
        };
        config.ok_or_else(|| IdentityError::new("--tls-cert is missing: a server needs a certificate"))
    }

    /// Returns the current configuration for an HTTP/1.1 client.
    pub fn http_client(&self) -> Result<ClientConfig, IdentityError> {
        self.loaded()?.client_config()
    }

    /// Counts a connection that was refused.
    pub(crate) fn count_refusal(&self, reason: &'static str) {
        *self.refused.lock().unwrap_or_else(PoisonError::into_inner).entry(reason).or_default() += 1;
    }

    /// Renders the certificate metrics in Prometheus text format.
    #[must_use]
    pub fn page(&self) -> String {
        Self::page_with_listeners(Some(self), None)
    }

    /// Like [`Self::page`], with the earliest expiry of a proxy's listeners. A proxy can have those without an identity.
    #[must_use]
    pub fn page_with_listeners(identity: Option<&Self>, listener_expiry: Option<i64>) -> String {
        render_metrics(identity, listener_expiry).unwrap_or_default()
    }

    fn export(&self, registry: &Registry, expiry: &IntGaugeVec) -> prometheus::Result<()> {
        if let Some(loaded) = self.loaded.load().as_ref() {
            let own = loaded.own.as_ref().map(|own| ("own", own.certificate.not_after));
            let ca = loaded.issuer.as_ref().map(|certificate| ("authority", certificate.not_after));
            own.into_iter().chain(ca).for_each(|(label, at)| expiry.with_label_values(&[label]).set(at));
        }
        self.other_expiries().into_iter().for_each(|(label, at)| expiry.with_label_values(&[label]).set(at));
        let help = "1 while the certificate files cannot be used and the previous certificates stay in use.";
        registry.gauge_of("certificate_files_refused", help, self.reload_status().logged)?;
        let help = "Connections that were refused before their first request.";
        let refused = registry.counters("tls_refused_total", help, &["reason"])?;
        for (reason, count) in self.refused.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            refused.with_label_values(&[*reason]).inc_by(*count);
        }
        Ok(())
    }
}

fn render_metrics(identity: Option<&Identity>, listener_expiry: Option<i64>) -> prometheus::Result<String> {
    let registry = Registry::new("tidegate")?;
    let help = "Expiry time of a certificate in use: the program's own, its CA's, its store's or its listeners'.";
    let expiry = registry.gauges("certificate_ends_timestamp_seconds", help, &["of"])?;
    if let Some(at) = listener_expiry {
        expiry.with_label_values(&["listener"]).set(at);
    }
    if let Some(identity) = identity {
        identity.export(&registry, &expiry)?;
    }
    registry.page()
}
