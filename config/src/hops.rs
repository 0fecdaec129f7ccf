//! The meaning of a listener that omits `trustedHops`.
//!
//! In new files it trusts no hop. Releases up to 0.4.0 let every client of such a listener send forwarding and class
//! headers, and a gateway in front may rely on that. Their stored documents are read again at each start, restore and
//! rollback, and by cells that run another release, so the same text must keep that meaning and its revision. A server
//! therefore writes the default into new documents before it stores them. A listener that still has no hops is *open*.
//!
//! An open listener is a [`Fault`]. New files have one in two cases, and are then refused unless they narrow residency:
//!
//! - It is open in the active revision. Applying the default might cut off a gateway, so the operator must decide.
//! - It has a class whose header only a gateway may set. With the default, all requests of that class would get 451.

use crate::diagnostic::{Diagnostic, Diagnostics, Severity, Sink};
use crate::document::{Document, documents};
use crate::faults::{open_listener_fault, open_services};
use crate::raw::{At, ClassSpec, Doc, ListenerProtocolSpec, Raw, ServiceSpec};
use crate::{Fault, Loaded, Origin, load_as, load_documents};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Fleet, Service};
use tidegate_yaml::Node;

/// A service whose listener got the default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Defaulted {
    file: String,
    /// `clientsSetClass` was omitted too, and its default is `true`.
    clients_set_class: bool,
}

/// By the name of the service.
pub(crate) type DefaultedServices = BTreeMap<String, Defaulted>;

fn omits_hops(doc: &Doc<ServiceSpec>) -> bool {
    let listener = &doc.spec.listener;
    let is_tcp = listener.protocol.as_ref().is_some_and(|protocol| protocol.value == ListenerProtocolSpec::Tcp);
    listener.trusted_hops.is_none() && !is_tcp
}

fn header_classes(doc: &Doc<ServiceSpec>) -> impl Iterator<Item = &ClassSpec> {
    doc.spec.declared_classes().iter().filter(|class| class.header().is_some())
}

fn needs_gateway(class: &ClassSpec) -> bool {
    class.client_can_set.as_ref().is_none_or(|stated| !stated.value)
}

/// Gives each listener without hops the default, or else reports it as open. `inherited` names those that stay open.
pub(crate) fn apply_default(raw: &mut Raw, inherited: &BTreeSet<String>, sink: &mut Sink) -> DefaultedServices {
    let mut open = inherited.clone();
    let mut with_header_classes = BTreeSet::new();
    for doc in raw.services.iter().filter(|doc| omits_hops(doc)) {
        let name = &doc.spec.listener.name.value;
        if header_classes(doc).any(needs_gateway) {
            open.insert(name.clone());
        }
        if header_classes(doc).next().is_some() {
            with_header_classes.insert(name.clone());
        }
    }
    let mut defaulted = DefaultedServices::new();
    for doc in raw.services.iter_mut().filter(|doc| omits_hops(doc)) {
        let listener = &mut doc.spec.listener;
        let line = listener.name.line;
        if open.contains(&listener.name.value) {
            let Fault { what, hint, .. } = open_listener_fault(&listener.name.value);
            sink.fault(&doc.src, line, "spec.listener.trustedHops", what, &hint);
            continue;
        }
        listener.trusted_hops = Some(Vec::new());
        let clients_set_class =
            listener.clients_set_class.is_none() && with_header_classes.contains(&listener.name.value);
        if clients_set_class {
            listener.clients_set_class = Some(At { value: true, line });
        }
        defaulted.insert(doc.name.value.clone(), Defaulted { file: doc.src.file.to_string(), clients_set_class });
    }
    defaulted
}

impl Loaded {
    /// Reads new files as the successor of the `active` fleet, whose open listeners do not get the default.
    pub fn succeeding(self, active: &Fleet) -> Result<Self, Diagnostics> {
        let inherited = self.inherited_listeners(active);
        if inherited.is_empty() {
            return Ok(self);
        }
        let Self { fleet, faults, defaulted, .. } =
            load_as(texts(&self.sources), Origin::New { inherited: &inherited })?;
        Ok(Self { fleet, faults, defaulted, ..self })
    }

    /// The listeners that got the default, although they take the place of an open one: they have its name, its port or
    /// one of its services.
    fn inherited_listeners(&self, active: &Fleet) -> BTreeSet<String> {
        let services: BTreeSet<_> = open_services(active).map(|service| &service.name).collect();
        let names: BTreeSet<_> = open_services(active).map(|service| &service.listener.name).collect();
        let ports: BTreeSet<_> = open_services(active).map(|service| service.listener.port).collect();
        let mut inherited = BTreeSet::new();
        for Service { name, listener, .. } in &self.fleet.services {
            let was_open = services.contains(name) || names.contains(&listener.name) || ports.contains(&listener.port);
            if was_open && self.defaulted.contains_key(name.as_str()) {
                inherited.insert(listener.name.to_string());
            }
        }
        inherited
    }

    /// Writes the default into the `sources`, so that they can be stored. A document that changes loses its comments.
    pub fn with_stated_hops(mut self) -> Result<Self, Diagnostics> {
        let defaulted = std::mem::take(&mut self.defaulted);
        if defaulted.is_empty() {
            return Ok(self);
        }
        let files: BTreeSet<&String> = defaulted.values().map(|service| &service.file).collect();
        for (_, bytes) in self.sources.iter_mut().filter(|(path, _)| files.contains(path)) {
            let stated: Vec<String> =
                documents(&String::from_utf8_lossy(bytes)).map(|document| state_hops(document, &defaulted)).collect();
            *bytes = stated.join("---\n").into_bytes();
        }
        // Servers rebuild the fleet from this text, so it must never be stored with another meaning.
        if load_documents(texts(&self.sources))?.fleet.revision == self.fleet.revision {
            return Ok(self);
        }
        let diagnostic = Diagnostic {
            file: String::new(),
            line: None,
            key: String::new(),
            what: "the default of `trustedHops` cannot be written into these files".to_owned(),
            hint: "state it on every HTTP listener".to_owned(),
            severity: Severity::Error,
        };
        Err(Diagnostics { diagnostics: vec![diagnostic] })
    }
}

fn texts(sources: &[(String, Vec<u8>)]) -> Vec<(String, String)> {
    sources.iter().map(|(path, bytes)| (path.clone(), String::from_utf8_lossy(bytes).into_owned())).collect()
}

/// The text of a document, with the default written into the listeners that got it.
fn state_hops(mut document: Document, defaulted: &DefaultedServices) -> String {
    let kind = document.header_text("kind").to_owned();
    let name = document.header_text("name").to_owned();
    let Some(spec) = document.root.get_mut("spec") else { return document.text };
    let mut is_changed = false;
    if kind == "Service" {
        is_changed = state_in_service(spec, defaulted.get(&name));
    } else if kind == "Fleet"
        && let Some(services) = spec.get_mut("services")
    {
        for (name, spec) in services.entries_mut() {
            is_changed |= state_in_service(spec, defaulted.get(name));
        }
    }
    if is_changed { document.root.to_document() } else { document.text }
}

/// Returns whether it changed the service's `spec`.
fn state_in_service(spec: &mut Node, defaulted: Option<&Defaulted>) -> bool {
    let Some(defaulted) = defaulted else { return false };
    let Some(listener) = spec.get_mut("listener") else { return false };
    listener.set("trustedHops", tidegate_yaml::parse("[]").ok());
    if defaulted.clients_set_class {
        listener.set("clientsSetClass", tidegate_yaml::parse("true").ok());
    }
    true
}
