//! Named contexts: the `context` command, and the choice between a context and explicit settings.
//!
//! On an existing context, `context set` changes only what you give. To add a server, you must give the credentials and
//! any `--insecure-plaintext` again.
//!
//! A flag or its environment variable overrides the context's setting, but `--context` ignores the variables for the
//! token and TLS files. A session from `tidegate login` replaces the context's token file until `tidegate logout`, even
//! after it has expired.
//!
//! Naming only a server uses no context. If `TIDEGATE_SERVER` conflicts with `--context`, the command fails, so that a
//! forgotten variable cannot redirect a drain. `tidegate bootstrap` and `tidegate patroni` ignore contexts.

pub(crate) mod file;
pub(crate) mod session;

use crate::args::context::ContextVerb;
use crate::args::{Cli, Global};
use crate::failure::Failure;
use crate::ui::{out, show, table};
use clap::CommandFactory;
use clap::parser::ValueSource;
use file::{Context, Contexts};
use serde::Serialize;
use std::path::PathBuf;
use tidegate_domain::Name;

const DEFAULT_SERVER: &str = "http://127.0.0.1:8400";

#[derive(Serialize)]
struct ContextList<'a> {
    api_version: &'static str,
    current: Option<&'a str>,
    contexts: Vec<ContextLine<'a>>,
}

#[derive(Serialize)]
struct ContextLine<'a> {
    name: &'a str,
    servers: &'a [String],
    token_file: Option<&'a PathBuf>,
    tls_cert: Option<&'a PathBuf>,
    logged_in: bool,
}

/// Fills in what the flags and environment variables leave open, from the selected context.
pub(crate) fn resolve(global: &Global) -> Result<Global, Failure> {
    let mut global = global.clone();
    // An explicit server does not depend on the contexts file, unless a context is named too.
    if global.server.is_empty() || named(&global).is_some() {
        let contexts = Contexts::load()?;
        if let Some(name) = selected(&global, &contexts).map(str::to_owned) {
            let context = contexts.get(&name)?;
            if context.has_servers(&global.server) {
                fill(&mut global, &name, context)?;
            } else if is_flag("context") && !is_flag("server") {
                let what = format!("TIDEGATE_SERVER names a server outside context `{name}`; nothing was sent");
                return Err(Failure::usage(what, "unset TIDEGATE_SERVER, or omit --context"));
            } else {
                eprintln!("warning: context `{name}` is not used, because another server was given");
            }
        }
    }
    if global.server.is_empty() {
        global.server.push(DEFAULT_SERVER.to_owned());
    }
    Ok(global)
}

/// The name of the context whose session `login` and `logout` change.
pub(crate) fn for_session(global: &Global) -> Result<String, Failure> {
    let contexts = Contexts::load()?;
    let Some(name) = selected(global, &contexts) else {
        let hint = "save one with `tidegate context set NAME --server URL`, and pass it with --context";
        return Err(Failure::usage("a session belongs to a context, and none is selected", hint));
    };
    if !contexts.get(name)?.has_servers(&global.server) {
        let what = format!("a session belongs to a context, and the given server is not in context `{name}`");
        return Err(Failure::usage(what, "omit --server and unset TIDEGATE_SERVER, or choose another context"));
    }
    Ok(name.to_owned())
}

/// The context that `--context` or its environment variable names.
pub(crate) fn named(global: &Global) -> Option<&str> {
    global.context.as_deref().filter(|name| !name.is_empty())
}

fn selected<'a>(global: &'a Global, contexts: &'a Contexts) -> Option<&'a str> {
    named(global).or(contexts.current.as_deref())
}

/// Whether the option `id` was on the command line, and not only in the environment.
fn is_flag(id: &str) -> bool {
    Cli::command().try_get_matches().is_ok_and(|matches| matches.value_source(id) == Some(ValueSource::CommandLine))
}

fn fill(global: &mut Global, name: &str, context: &Context) -> Result<(), Failure> {
    let path = |path: &Option<PathBuf>| path.as_deref().map(file::beside_contexts);
    if global.server.is_empty() {
        global.server.clone_from(&context.servers);
    }
    if is_flag("context") {
        // Credentials from the environment belong to another installation, and must not go to this context's servers.
        let Global { token_file, tls, .. } = global;
        for (id, file) in [
            ("token_file", token_file),
            ("tls_cert", &mut tls.tls_cert),
            ("tls_key", &mut tls.tls_key),
            ("tls_ca", &mut tls.tls_ca),
        ] {
            if file.is_some() && !is_flag(id) {
                *file = None;
            }
        }
    }
    if global.token_file.is_none() {
        global.token_file = session::token_file(name, context).or_else(|| path(&context.token_file));
    }
    global.insecure_plaintext |= context.insecure_plaintext;
    let tls = &mut global.tls;
    // The context's key fits only the context's certificate, so it is not used with a certificate given explicitly.
    if tls.tls_cert.is_none() {
        tls.tls_cert = path(&context.tls_cert);
        tls.tls_key = tls.tls_key.take().or_else(|| path(&context.tls_key));
    }
    tls.tls_ca = tls.tls_ca.take().or_else(|| path(&context.tls_ca));
    if tls.tls_role.is_empty() {
        let roles = context.tls_roles.iter().map(|role| role.parse()).collect::<Result<_, _>>();
        tls.tls_role = roles.map_err(|error| Failure::usage(format!("`tlsRoles` of the context: {error}"), ""))?;
    }
    Ok(())
}

pub(crate) fn context(global: &Global, verb: &ContextVerb) -> Result<u8, Failure> {
    match verb {
        ContextVerb::List => return list(global),
        ContextVerb::Current => {
            let contexts = Contexts::load()?;
            let none = || Failure::new("there is no current context", "choose one with `tidegate context use NAME`");
            let name = selected(global, &contexts).ok_or_else(none)?;
            return show(global.output, &line(name, contexts.get(name)?), |line| out!("{}", line.name));
        }
        ContextVerb::Use { name } => {
            Contexts::update(|contexts| {
                contexts.get(name)?;
                contexts.current = Some(name.clone());
                Ok(())
            })?;
            eprintln!("The current context is now `{name}`.");
            if !global.server.is_empty() || named(global).is_some_and(|other| other != name) {
                eprintln!("warning: TIDEGATE_SERVER and TIDEGATE_CONTEXT override it while they are set");
            }
        }
        ContextVerb::Set { name } => {
            Name::new(name).map_err(|error| Failure::usage(error.to_string(), ""))?;
            let is_current = Contexts::update(|contexts| {
                set(contexts.contexts.entry(name.clone()).or_default(), global)?;
                Ok(contexts.current.as_ref() == Some(name))
            })?;
            let hint = format!(" To make it current, run `tidegate context use {name}`.");
            eprintln!("Saved context `{name}`.{}", if is_current { "" } else { &hint });
        }
        ContextVerb::Delete { name } => {
            let was_current = Contexts::update(|contexts| {
                contexts.get(name)?;
                session::remove_file(name)?;
                Ok(contexts.remove(name))
            })?;
            eprintln!("Deleted context `{name}`.{}", if was_current { " No context is current now." } else { "" });
        }
    }
    Ok(0)
}

fn line<'a>(name: &'a str, context: &'a Context) -> ContextLine<'a> {
    let Context { servers, token_file, tls_cert, .. } = context;
    let logged_in = session::token_file(name, context).is_some();
    ContextLine { name, servers, token_file: token_file.as_ref(), tls_cert: tls_cert.as_ref(), logged_in }
}

fn list(global: &Global) -> Result<u8, Failure> {
    let stored = Contexts::load()?;
    let contexts = stored.contexts.iter().map(|(name, context)| line(name, context)).collect();
    let list = ContextList { api_version: tidegate_api::VERSION, current: selected(global, &stored), contexts };
    show(global.output, &list, |list| {
        let rows = list.contexts.iter().map(|line| {
            let mark = if list.current == Some(line.name) { "*" } else { "" };
            let file = line.token_file.or(line.tls_cert).map_or("-".into(), |path| path.display().to_string());
            let credentials = if line.logged_in { "session".to_owned() } else { file };
            vec![mark.to_owned(), line.name.to_owned(), line.servers.join(","), credentials]
        });
        out!("{}", table(&["CURRENT", "NAME", "SERVERS", "CREDENTIALS"], rows));
    })
}

/// Copies the flags that were given into `context`.
fn set(context: &mut Context, global: &Global) -> Result<(), Failure> {
    if is_flag("server") {
        let credentials =
            [("token_file", "--token-file", &context.token_file), ("tls_cert", "--tls-cert", &context.tls_cert)];
        let omitted = credentials.into_iter().find(|(id, _, path)| path.is_some() && !is_flag(id));
        if let Some((_, flag, _)) = omitted
            && !context.has_servers(&global.server)
        {
            let what = "the context's credentials would go to a new server; nothing was changed";
            return Err(Failure::usage(what, format!("give {flag} again, or delete the context first")));
        }
        if context.logged_in && !context.has_servers(&global.server) {
            let what = "the context's session would go to a new server; nothing was changed";
            return Err(Failure::usage(what, "run `tidegate logout` for this context first"));
        }
        context.servers = global.server.iter().map(|url| server_url(url)).collect::<Result<_, _>>()?;
    } else if context.servers.is_empty() {
        return Err(Failure::usage("a new context needs a server", "add --server URL"));
    }
    if is_flag("tls_cert") {
        context.tls_key = None;
    }
    for (id, given, stored) in [
        ("token_file", &global.token_file, &mut context.token_file),
        ("tls_cert", &global.tls.tls_cert, &mut context.tls_cert),
        ("tls_key", &global.tls.tls_key, &mut context.tls_key),
        ("tls_ca", &global.tls.tls_ca, &mut context.tls_ca),
    ] {
        let Some(path) = given else { continue };
        if !is_flag(id) {
            continue;
        }
        if !path.is_file() {
            eprintln!("warning: {} is not a file", path.display());
        }
        // Links stay unresolved, because renewing a certificate often replaces their target.
        *stored = Some(std::path::absolute(path).map_err(|error| Failure::usage(error.to_string(), ""))?);
    }
    if is_flag("tls_role") {
        context.tls_roles = global.tls.tls_role.iter().map(ToString::to_string).collect();
    }
    if is_flag("server") || global.insecure_plaintext {
        context.insecure_plaintext = global.insecure_plaintext;
    }
    Ok(())
}

fn server_url(text: &str) -> Result<String, Failure> {
    if let Some((server, _)) = text.split_once("/console/") {
        return Err(Failure::usage("that is the console's address", format!("pass --server {server}")));
    }
    if reqwest::Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https")) {
        return Ok(text.trim().trim_end_matches('/').to_owned());
    }
    Err(Failure::usage(format!("`{text}` is not a server URL"), "write https://HOST:PORT or http://HOST:PORT"))
}
