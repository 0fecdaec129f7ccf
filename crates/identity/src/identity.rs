//! A program's certificates while it runs: read at the start, read again when the files change, shown in its metrics.
//!
//! What cannot be used changes nothing: the last good certificates stay. Connections that stand go on until they end.

use crate::certificate::day;
use crate::follow::{Looked, again};
use crate::held::{Held, Spoken};
use crate::who::{Part, Who};
use crate::{Access, Fault, expect};
use arc_swap::ArcSwapOption;
use prometheus::{Encoder, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};
use rustls::{ClientConfig, ServerConfig};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

/// Certificates in use.
#[derive(Debug)]
pub struct Identity {
    access: Access,
    /// Whose the certificate has to be; none: anybody's, or nobody's.
    wanted: Option<(Part, Option<String>)>,
    held: ArcSwapOption<Held>,
    looked: Mutex<Looked>,
    /// Connections that were refused, by reason.
    refused: Mutex<BTreeMap<&'static str, u64>>,
    /// Files of other certificates that the program shows, by where: their ends are told with these.
    others: Mutex<BTreeMap<&'static str, PathBuf>>,
}

/// Seconds since 1970.
fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_secs()).unwrap_or(i64::MAX))
}

impl Identity {
    /// The certificates that the flags name; none where they name none. They must be those of `part`, and of `name`
    /// where one is given.
    ///
    /// # Errors
    /// [`Fault`] when a file cannot be used.
    pub fn open(access: &Access, part: Part, name: Option<&str>) -> Result<Option<Arc<Self>>, Fault> {
        let Some(identity) = Self::of(access, Some((part, name.map(str::to_owned))))? else { return Ok(None) };
        identity.take(access.read()?)?;
        Ok(Some(Arc::new(identity)))
    }

    /// The same for a part that is of use without servers, and must come up while its files are being replaced: what is
    /// wrong with them is logged, and they are looked at again.
    ///
    /// # Errors
    /// [`Fault`] when the flags themselves cannot be meant.
    pub fn open_or_wait(access: &Access, part: Part, name: Option<&str>) -> Result<Option<Arc<Self>>, Fault> {
        let Some(identity) = Self::of(access, Some((part, name.map(str::to_owned))))? else { return Ok(None) };
        if let Err(fault) = access.read().and_then(|files| identity.take(files)) {
            tracing::error!("no server can be reached until this is mended: {fault}");
            *identity.looked() = Looked { fault: Some(fault), told: true };
        }
        Ok(Some(Arc::new(identity)))
    }

    /// For a program that anybody may run: with a certificate of any part, or with trusted authorities alone.
    ///
    /// # Errors
    /// [`Fault`] when a file cannot be used.
    pub fn of_anybody(access: &Access) -> Result<Option<Self>, Fault> {
        let Some(identity) = Self::of(access, None)? else { return Ok(None) };
        identity.take(access.read()?)?;
        Ok(Some(identity))
    }

    fn of(access: &Access, wanted: Option<(Part, Option<String>)>) -> Result<Option<Self>, Fault> {
        if !access.is_given() {
            return Ok(None);
        }
        access.check(wanted.as_ref().map(|wanted| wanted.0))?;
        let (held, looked, refused) = (ArcSwapOption::empty(), Mutex::default(), Mutex::default());
        Ok(Some(Self { access: access.clone(), wanted, held, looked, refused, others: Mutex::default() }))
    }

    fn looked(&self) -> MutexGuard<'_, Looked> {
        self.looked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Refuses certificates that are another's, and those that have ended while one in use has not.
    fn judge(&self, held: &Held) -> Result<(), Fault> {
        let Some(own) = &held.own else { return Ok(()) };
        let file = self.access.shown();
        if let Some((part, name)) = &self.wanted {
            let who = own.who.as_ref().ok_or_else(|| {
                let (called, mend) = (own.seen.called(), part.issued_by());
                Fault(format!(
                    "{file}: the certificate of `{called}` names no part of Tidegate: {mend} makes one that does, and \
                     --tls-role says whose the ids of another PKI are"
                ))
            })?;
            expect(Some(&who.to_string()), *part, name.as_deref()).map_err(|why| Fault(format!("{file}: {why}")))?;
        }
        if own.seen.ends > now() {
            return Ok(());
        }
        let words = format!("the certificate in {file} ended on {}: put a new one in place", day(own.seen.ends));
        if self.ends().is_some_and(|ends| ends > now()) {
            return Err(Fault(words));
        }
        tracing::error!("{words}; until then nobody lets this program in");
        Ok(())
    }

    fn take(&self, files: crate::access::Files) -> Result<(), Fault> {
        let held = Held::of(&self.access, files)?;
        self.judge(&held)?;
        if let Some(own) = &held.own {
            tracing::info!(id = own.seen.called(), until = day(own.seen.ends), "certificate read");
        }
        self.held.store(Some(Arc::new(held)));
        Ok(())
    }

    /// What is in use, or why nothing is.
    pub(crate) fn held(&self) -> Result<Arc<Held>, Fault> {
        let none = || self.looked().fault.clone().unwrap_or_else(|| Fault::new("no certificate has been read yet"));
        self.held.load_full().ok_or_else(none)
    }

    /// Looks at the files once, and takes what is new and good. Blocks for as long as the disk does.
    pub fn look(&self) {
        let found = self.access.read().and_then(|files| {
            let known = self.held.load().as_ref().is_some_and(|held| held.files == files);
            if known { Ok(()) } else { self.take(files) }
        });
        let fault = self.looked().keep(found);
        if let Some(fault) = fault {
            tracing::error!("changed certificates are refused; those before them stand: {fault}");
        }
    }

    /// Looks at the files, if there are any, for as long as it is polled. It never ends.
    pub async fn watch(identity: Option<Arc<Self>>) {
        let Some(identity) = identity else { return std::future::pending().await };
        again("the certificates", move || identity.look()).await;
    }

    /// When the certificate ends, in seconds since 1970; none without one.
    #[must_use]
    pub fn ends(&self) -> Option<i64> {
        self.held.load().as_ref()?.own.as_ref().map(|own| own.seen.ends)
    }

    /// Whole days until the certificate ends; negative once it has. None without one.
    #[must_use]
    pub fn days_left(&self) -> Option<i64> {
        self.ends()
            .into_iter()
            .chain(self.other_ends().into_values())
            .min()
            .map(|ends| (ends - now()).div_euclid(86_400))
    }

    /// From now on [`Self::days_left`] and the metrics count the certificate in this file too, as that `of` the store or a door.
    pub fn tell_of(&self, of: &'static str, file: &Path) {
        self.others.lock().unwrap_or_else(PoisonError::into_inner).insert(of, file.to_owned());
    }

    fn other_ends(&self) -> BTreeMap<&'static str, i64> {
        let others = self.others.lock().unwrap_or_else(PoisonError::into_inner).clone();
        others.into_iter().filter_map(|(of, file)| Some((of, crate::authority::issued(&file).ok()?.ends))).collect()
    }

    /// Whose the certificate is.
    #[must_use]
    pub fn who(&self) -> Option<Who> {
        self.held.load().as_ref()?.own.as_ref()?.who.clone()
    }

    /// Ids of servers as Envoy can match them: (text, whether more may follow).
    #[must_use]
    pub fn servers(&self) -> Vec<(String, bool)> {
        self.held.load().as_ref().map_or_else(Vec::new, |held| held.roles.servers())
    }

    /// For a port where this is spoken, as it stands now.
    pub(crate) fn serving(&self, spoken: Spoken) -> Result<Arc<ServerConfig>, Fault> {
        let held = self.held()?;
        let config = match spoken {
            Spoken::Grpc => held.grpc.clone(),
            Spoken::Http => held.http.clone(),
        };
        config.ok_or_else(|| Fault::new("--tls-cert is missing: a server needs a certificate"))
    }

    /// For an HTTP/1.1 client, as it stands now.
    ///
    /// # Errors
    /// [`Fault`] when there is no usable certificate.
    pub fn http_client(&self) -> Result<ClientConfig, Fault> {
        self.held()?.calling()
    }

    /// Counts a connection that was refused.
    pub(crate) fn count(&self, reason: &'static str) {
        *self.refused.lock().unwrap_or_else(PoisonError::into_inner).entry(reason).or_default() += 1;
    }

    /// The part of a metrics page about certificates, in Prometheus's text form.
    #[must_use]
    pub fn page(&self) -> String {
        self.metrics().unwrap_or_default()
    }

    fn metrics(&self) -> prometheus::Result<String> {
        let registry = Registry::new();
        let help = "Wall clock at which a certificate in use ends: the program's own, its authority's, its store's, its doors'.";
        let ends = IntGaugeVec::new(Opts::new("tidegate_certificate_ends_timestamp_seconds", help), &["of"])?;
        if let Some(held) = self.held.load().as_ref() {
            let own = held.own.as_ref().map(|own| ("own", own.seen.ends));
            let authority = held.authority.as_ref().map(|seen| ("authority", seen.ends));
            own.into_iter().chain(authority).for_each(|(of, at)| ends.with_label_values(&[of]).set(at));
        }
        self.other_ends().into_iter().for_each(|(of, at)| ends.with_label_values(&[of]).set(at));
        let help = "1 while the certificates in the files cannot be used; those before them stand.";
        let unusable = IntGauge::new("tidegate_certificate_files_refused", help)?;
        unusable.set(i64::from(self.looked().told));
        let help = "Connections that were refused before their first request.";
        let refused = IntCounterVec::new(Opts::new("tidegate_tls_refused_total", help), &["reason"])?;
        for (reason, count) in self.refused.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            refused.with_label_values(&[*reason]).inc_by(*count);
        }
        registry.register(Box::new(ends))?;
        registry.register(Box::new(unusable))?;
        registry.register(Box::new(refused))?;
        let mut text = Vec::new();
        TextEncoder::new().encode(&registry.gather(), &mut text)?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}
