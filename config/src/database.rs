//! The file shared by a database's agents and the servers: a single document of kind `Database`. It is kept outside the
//! fleet's directory (`docs/how-to/databases.md`).
//!
//! If a database declares a `load`, every member needs a `capacity`, and one that is too small is not promoted. A
//! standby whose region is not known to be healthy shows as `degraded`. It can be promoted, but an equally advanced
//! healthy one is preferred. Servers and agents reread the file within two seconds, and ignore an invalid one with a
//! warning.

mod external;

pub use external::{External, PasswordSource};

use crate::diagnostic::{Diagnostic, Diagnostics, Sink, Src};
use crate::document::documents;
use crate::parse;
use crate::raw::{At, Doc};
use crate::{API_VERSION, units};
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use tidegate_domain::{ClassIx, Fleet, MemberId, MilliRps, Millis, Name, RegionName};

/// Highest allowed member number.
const NUMBER_MAX: u8 = 63;
/// Smallest allowed `lagMax`: two heartbeats.
const LAG_MIN: Millis = Millis(1_000);
/// Smallest allowed `restartGrace`, which is also the default.
const RESTART_GRACE_MIN: Millis = Millis(2_500);
/// MySQL's limit on the size of a group.
const GROUP_MAX: usize = 9;

/// The database server, and how it replicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DatabaseEngine {
    /// PostgreSQL with streaming replication. Tidegate chooses the primary.
    #[default]
    Postgresql,
    /// MySQL with group replication. The group elects the primary.
    Mysql,
}

impl DatabaseEngine {
    /// The value of `spec.engine`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Postgresql => "postgresql",
            Self::Mysql => "mysql",
        }
    }
}

/// A replicated database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Database {
    pub name: Name,
    /// For an external database, the protocol that its members speak.
    pub engine: DatabaseEngine,
    /// Set if its owner runs it. It then has no agents and no record, and Tidegate never promotes a member.
    pub external: Option<External>,
    /// Number of standbys that must have a write before it is acknowledged. With 0, a failover may lose the latest
    /// writes. Always 0 for MySQL, where the group decides.
    pub quorum: u8,
    /// Maximum lag of a standby for automatic promotion; `None` for the default.
    pub lag_max: Option<Millis>,
    /// How long a crashed primary may take to restart in place; `None` for the default.
    pub restart_grace: Option<Millis>,
    /// The class whose residency rules apply to the data, such as `payroll/eu`. Required by servers.
    pub class: Option<String>,
    /// The load that the primary must handle. If `None`, every member has enough capacity.
    pub load: Option<MilliRps>,
    /// At least one member, in file order. Ties are broken in favour of the first.
    pub members: Vec<DatabaseMember>,
    /// Proxy listeners for the database's clients.
    pub routes: DatabaseRoutes,
}

/// The TCP listeners that proxies open for a database. Without any, clients connect to the members directly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DatabaseRoutes {
    /// Routes to the primary.
    pub writer: Option<SocketAddr>,
    /// Routes to standbys.
    pub reader: Option<SocketAddr>,
}

impl DatabaseRoutes {
    /// The proxy ports that the routes use.
    pub fn ports(self) -> impl Iterator<Item = u16> {
        self.writer.into_iter().chain(self.reader).map(|address| address.port())
    }
}

/// One database server and its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseMember {
    /// The member's number, which must never be reused.
    pub id: MemberId,
    pub name: Name,
    /// `https://HOST:PORT` of its agent. Empty in an external database.
    pub agent: String,
    /// `HOST:PORT` for writers.
    pub writer: String,
    /// `HOST:PORT` for replication to standbys, or for a MySQL group's own messages, by default `writer`.
    pub replication: String,
    /// `HOST:PORT` for readers. Without it, the reader route skips this member.
    pub reader: Option<String>,
    /// The member's region in the fleet. Required by servers.
    pub region: Option<RegionName>,
    /// The load that it can handle.
    pub capacity: Option<MilliRps>,
    /// Whether it may become primary.
    pub promote: bool,
}

impl Database {
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&DatabaseMember> {
        self.members.iter().find(|m| m.name.as_str() == name)
    }
    #[must_use]
    pub fn member(&self, id: MemberId) -> Option<&DatabaseMember> {
        self.members.iter().find(|m| m.id == id)
    }

    /// The class whose residency rules apply, if `fleet` has it.
    #[must_use]
    pub fn class_in(&self, fleet: &Fleet) -> Option<ClassIx> {
        let wanted = self.class.as_deref()?;
        (0..fleet.classes.len()).map(ClassIx::from).find(|class| fleet.class_name(*class) == wanted)
    }

    /// Each reason why `fleet` does not permit a member to hold the data, and its fix.
    #[must_use]
    pub fn residency_errors(&self, fleet: &Fleet) -> Vec<(String, &'static str)> {
        let name = self.class.as_deref().unwrap_or_default();
        let Some(class) = self.class_in(fleet) else {
            return vec![(
                format!("the fleet has no class `{name}`, so no member can be primary"),
                "correct spec.class",
            )];
        };
        let mut errors = Vec::new();
        for DatabaseMember { name: member, region, .. } in &self.members {
            let Some(region_name) = region else { continue };
            match fleet.region(region_name) {
                None => {
                    let what = format!("the region of {member} is not in the fleet");
                    errors.push((what, "declare it, or correct the member"));
                }
                Some(region) if fleet.permits(class, region) => {}
                Some(region) => {
                    let country = fleet.regions[region.at()].jurisdiction;
                    let what = format!("{member} is in {country}, where {name} is not permitted");
                    errors.push((what, "remove it from the members"));
                }
            }
        }
        errors
    }

    /// Checks that running programs can switch from `self` to `next`. The error says what to do instead.
    pub fn check_reload(&self, next: &Self) -> Result<(), String> {
        let is_same_engine = self.engine == next.engine && self.external.is_some() == next.external.is_some();
        if self.name != next.name || !is_same_engine {
            return Err("the name and the engine of a database cannot change: declare a new database".to_owned());
        }
        // A member keeps both its name and its number, so two members must have both in common, or neither.
        let differs = |old: &DatabaseMember, new: &DatabaseMember| {
            let same_number = old.id == new.id;
            let same_name = old.name == new.name;
            same_number != same_name
        };
        match self.members.iter().find(|old| next.members.iter().any(|new| differs(old, new))) {
            Some(old) => {
                Err(format!("{} had the number {}: give a new member a new name and number", old.name, old.id.0))
            }
            None => Ok(()),
        }
    }
}

/// Who runs the database, and with which server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum EngineSpec {
    /// PostgreSQL with streaming replication. Tidegate chooses the primary.
    #[default]
    Postgresql,
    /// MySQL with group replication. The group elects the primary.
    Mysql,
    /// A database that someone else runs. Tidegate polls which member is writable.
    External,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Spec {
    #[serde(default)]
    engine: EngineSpec,
    poll: Option<external::PollSpec>,
    per_request: Option<external::TrafficSpec>,
    /// Number of standbys that must have a write before it is acknowledged.
    writes_wait_for: Option<At<u8>>,
    lag_max: Option<At<String>>,
    /// How long a crashed PostgreSQL primary may take to restart in place, while its agent answers.
    restart_grace: Option<At<String>>,
    class: Option<At<String>>,
    load: Option<At<String>>,
    members: Vec<Member>,
    routes: Option<Routes>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Routes {
    writer: Option<At<String>>,
    reader: Option<At<String>>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Member {
    name: At<String>,
    number: At<u8>,
    agent: Option<At<String>>,
    writer: At<String>,
    replication: Option<At<String>>,
    reader: Option<At<String>>,
    region: Option<At<String>>,
    capacity: Option<At<String>>,
    promote: Option<bool>,
}

/// Loads the database file at `path`, reporting all errors in it.
pub fn load_database(path: &Path) -> Result<Database, Diagnostics> {
    let mut sink = Sink::default();
    let shown = path.display().to_string();
    let database = crate::read::read(path, &shown, &mut sink).and_then(|text| read(&shown, &text, &mut sink));
    sink.finish()?;
    database.ok_or_else(|| Diagnostics { diagnostics: Vec::new() })
}

/// Loads every YAML and JSON file in a directory for a server, which also requires `class` and each member's `region`.
/// Also returns warnings about the other files.
pub fn load_databases(dir: &Path) -> Result<(Vec<Database>, Vec<Diagnostic>), Diagnostics> {
    let mut sink = Sink::default();
    let mut all = Vec::<Database>::new();
    for name in crate::read::list(dir, &dir.display().to_string(), &mut sink) {
        // A mounted ConfigMap keeps its versions under such names.
        if name.starts_with("..") {
            continue;
        }
        let path = dir.join(name);
        let shown = path.display().to_string();
        let text = crate::read::select(&path, &shown, &mut sink);
        let Some(database) = text.and_then(|text| read(&shown, &text, &mut sink)) else { continue };
        if database.class.is_none() {
            let hint = "name the class whose residency rules apply, such as `payroll/eu`";
            sink.file(&shown, "spec.class is missing", hint);
        }
        for member in database.members.iter().filter(|member| member.region.is_none()) {
            let what = format!("{} has no region", member.name);
            sink.file(&shown, what, "name the member's region in the fleet, such as `aws/eu-central-1`");
        }
        if all.iter().any(|other| other.name == database.name) {
            let what = format!("the database `{}` is declared in two files", database.name);
            sink.file(&shown, what, "remove one of them");
        }
        for port in database.routes.ports() {
            if let Some(other) = all.iter().find(|other| other.routes.ports().any(|taken| taken == port)) {
                let what = format!("spec.routes: port {port} is already used by the database `{}`", other.name);
                sink.file(&shown, what, "choose another port");
            }
        }
        all.push(database);
    }
    Ok((all, sink.finish()?))
}

/// Checks a server's directory of databases against the fleet.
pub fn check_databases(dir: &Path, fleet: &Fleet) -> Result<(), Diagnostics> {
    let mut sink = Sink::default();
    let (databases, _warnings) = load_databases(dir)?;
    for database in databases {
        for (what, hint) in database.residency_errors(fleet) {
            sink.file(&dir.display().to_string(), format!("database {}: {what}", database.name), hint);
        }
    }
    sink.finish().map(drop)
}

fn read(file: &str, text: &str, sink: &mut Sink) -> Option<Database> {
    let mut all = documents(text);
    if all.len() != 1 {
        sink.file(file, format!("found {} documents", all.len()), "write one document of `kind: Database`");
        return None;
    }
    let document = all.next()?;
    let src = Src::new(file, document.offset);
    for (key, wanted) in [("apiVersion", API_VERSION), ("kind", "Database")] {
        let found = match document.header(key) {
            Some(found) => found,
            // The key may come after the syntax error, which `take` reports.
            None if document.error.is_some() => continue,
            None => At { value: "nothing", line: 1 },
        };
        if found.value != wanted {
            sink.error(&src, found.line, key, format!("found `{}`", found.value), &format!("write `{wanted}`"));
            return None;
        }
    }
    let mut documents = Vec::new();
    parse::take::<Spec>(&src, &document, &mut documents, sink);
    lower(documents.pop()?, sink)
}

/// Parses an optional load.
fn load(at: Option<&At<String>>, key: &str, src: &Src, sink: &mut Sink) -> Option<MilliRps> {
    let at = at?;
    let wrong = |wanted| {
        sink.error(src, at.line, key, format!("`{}` is not a valid load", at.value), &format!("write {wanted}"))
    };
    units::load(&at.value).map_err(wrong).ok()
}

fn lag(at: &At<String>, src: &Src, sink: &mut Sink) -> Option<Millis> {
    let lag = units::duration(&at.value).ok().filter(|lag| *lag >= LAG_MIN);
    if lag.is_none() {
        let hint =
            format!("write a duration of {LAG_MIN} or more, such as `30s`; to prevent any loss, set writesWaitFor");
        sink.error(src, at.line, "spec.lagMax", format!("`{}` is not a measurable lag", at.value), &hint);
    }
    lag
}

fn restart_grace(at: &At<String>, engine: DatabaseEngine, src: &Src, sink: &mut Sink) -> Option<Millis> {
    let key = "spec.restartGrace";
    let grace = units::duration(&at.value).ok().filter(|grace| *grace >= RESTART_GRACE_MIN);
    if engine == DatabaseEngine::Mysql {
        sink.error(src, at.line, key, "applies only to PostgreSQL", "remove the key");
    } else if grace.is_none() {
        let hint = format!("write a duration of {RESTART_GRACE_MIN} or more, such as `5m`");
        sink.error(src, at.line, key, format!("`{}` is not a valid grace period", at.value), &hint);
    }
    grace
}

/// Parses a member's region and capacity, which only servers use.
fn region_and_capacity(
    member: &Member,
    load_known: bool,
    src: &Src,
    sink: &mut Sink,
) -> (Option<RegionName>, Option<MilliRps>) {
    let region = member.region.as_ref().and_then(|at| {
        let wrong = |e: tidegate_domain::NameError| {
            sink.error(src, at.line, "spec.members.region", e.to_string(), "write PROVIDER/REGION");
        };
        RegionName::new(&at.value).map_err(wrong).ok()
    });
    if load_known && member.capacity.is_none() {
        let hint = "set a capacity such as `500 rps`, or remove spec.load";
        sink.error(src, member.name.line, "spec.members.capacity", "required because spec.load is set", hint);
    }
    (region, load(member.capacity.as_ref(), "spec.members.capacity", src, sink))
}

fn routes(spec: &Spec, src: &Src, sink: &mut Sink) -> DatabaseRoutes {
    let Some(Routes { writer, reader }) = &spec.routes else { return DatabaseRoutes::default() };
    let mut listen = |at: Option<&At<String>>, key: &str| {
        let at = at?;
        let address = at.value.parse::<SocketAddr>().ok().filter(|address| address.port() != 0);
        if address.is_none() {
            let what = format!("`{}` is not a valid listen address", at.value);
            sink.error(src, at.line, key, what, "write IP:PORT, such as `127.0.0.1:6432`");
        }
        address
    };
    let key = "spec.routes.reader";
    let routes =
        DatabaseRoutes { writer: listen(writer.as_ref(), "spec.routes.writer"), reader: listen(reader.as_ref(), key) };
    if let Some((at, address)) = reader.as_ref().zip(routes.reader) {
        if routes.writer.is_some_and(|writer| writer.port() == address.port()) {
            sink.error(src, at.line, key, "the writer route already uses this port", "choose another port");
        }
        if spec.engine != EngineSpec::External && spec.members.iter().all(|member| member.reader.is_none()) {
            sink.error(src, at.line, key, "no member accepts readers", "set `reader: HOST:PORT` on the members");
        }
    }
    routes
}

fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_host = !host.is_empty() && !host.contains(['/', '\'', ' ']);
    is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
}

fn lower(Doc { src, name, spec }: Doc<Spec>, sink: &mut Sink) -> Option<Database> {
    let mut named = |at: &At<String>, key: &str| {
        Name::new(&at.value).map_err(|e| sink.error(&src, at.line, key, e.to_string(), "choose another name")).ok()
    };
    let database = named(&name, "name");
    let names: Vec<Option<Name>> = spec.members.iter().map(|m| named(&m.name, "spec.members.name")).collect();
    let required_load = load(spec.load.as_ref(), "spec.load", &src, sink);
    let routes = routes(&spec, &src, sink);
    let is_external = spec.engine == EngineSpec::External;
    let engine = match spec.engine {
        EngineSpec::Postgresql => DatabaseEngine::Postgresql,
        EngineSpec::Mysql => DatabaseEngine::Mysql,
        EngineSpec::External => external::protocol(&spec),
    };
    let external = if is_external {
        external::lower(&spec, name.line, &src, sink)
    } else {
        external::refuse_polling_keys(&spec, &src, sink);
        None
    };
    let mut numbers = BTreeSet::new();
    let mut seen_names = BTreeSet::new();
    let mut members = Vec::new();
    for (member, name) in spec.members.into_iter().zip(names) {
        let (region, capacity) = region_and_capacity(&member, spec.load.is_some(), &src, sink);
        let Member { name: raw_name, number, agent, writer, replication, reader, promote, .. } = member;
        if number.value > NUMBER_MAX || !numbers.insert(number.value) {
            let hint = format!("use a number from 0 to {NUMBER_MAX} that no other member has or has had");
            let what = format!("the number {} is a duplicate or out of range", number.value);
            sink.error(&src, number.line, "spec.members.number", what, &hint);
        }
        if !seen_names.insert(raw_name.value.clone()) {
            let what = format!("`{}` is declared twice", raw_name.value);
            sink.error(&src, raw_name.line, "spec.members.name", what, "remove or rename one of them");
        }
        let agent = if is_external { String::new() } else { agent_url(agent, raw_name.line, &src, sink) };
        if replication.is_none() && spec.engine == EngineSpec::Postgresql {
            let hint = "write the HOST:PORT of the agent's --replication";
            sink.error(&src, raw_name.line, "spec.members.replication", "is missing", hint);
        }
        let addresses = [
            (Some(&writer), "spec.members.writer"),
            (replication.as_ref(), "spec.members.replication"),
            (reader.as_ref(), "spec.members.reader"),
        ];
        for (at, key) in addresses {
            if let Some(at) = at
                && !is_host_and_port(&at.value)
            {
                sink.error(&src, at.line, key, format!("`{}` is not a valid address", at.value), "write HOST:PORT");
            }
        }
        let id = MemberId(number.value);
        let promote = promote.unwrap_or(true);
        let replication = replication.map_or_else(|| writer.value.clone(), |at| at.value);
        let writer = writer.value;
        // An external member has no gate with a port for each role, so by default its one address serves readers too.
        let reader = reader.map(|at| at.value).or_else(|| is_external.then(|| writer.clone()));
        let with_name =
            |name| DatabaseMember { id, name, agent, writer, replication, reader, region, capacity, promote };
        members.extend(name.map(with_name));
    }
    let class = spec.class.map(|class| class.value);
    if is_external && members.is_empty() {
        sink.error(&src, name.line, "spec.members", "has no member", "add each server that can become writable");
    } else if !members.iter().any(|member| member.promote) {
        sink.error(&src, name.line, "spec.members", "no member may become primary", "add one without `promote: false`");
    }
    if spec.engine == EngineSpec::Mysql {
        check_group(&members, name.line, &src, sink);
    }
    let quorum = if is_external { 0 } else { quorum(engine, spec.writes_wait_for, &members, name.line, &src, sink) };
    let lag_max = spec.lag_max.and_then(|at| lag(&at, &src, sink));
    let restart_grace = spec.restart_grace.and_then(|at| restart_grace(&at, engine, &src, sink));
    Some(Database {
        name: database?,
        engine,
        external,
        quorum,
        lag_max,
        restart_grace,
        class,
        load: required_load,
        members,
        routes,
    })
}

/// Checks the address of a member's agent. `line` is the member's.
fn agent_url(agent: Option<At<String>>, line: usize, src: &Src, sink: &mut Sink) -> String {
    let key = "spec.members.agent";
    let Some(agent) = agent else {
        let hint = "write https://HOST:PORT of its replica-agent, or `engine: external` if someone else runs it";
        sink.error(src, line, key, "is missing", hint);
        return String::new();
    };
    if !agent.value.starts_with("https://") && !agent.value.starts_with("http://") {
        let what = format!("`{}` has no http or https scheme", agent.value);
        sink.error(src, agent.line, key, what, "write https://HOST:PORT");
    }
    agent.value
}

fn quorum(
    engine: DatabaseEngine,
    declared: Option<At<u8>>,
    members: &[DatabaseMember],
    line: usize,
    src: &Src,
    sink: &mut Sink,
) -> u8 {
    let key = "spec.writesWaitFor";
    let standbys = members.iter().filter(|m| m.promote).count().saturating_sub(1);
    match (engine, &declared) {
        (DatabaseEngine::Mysql, Some(at)) => {
            sink.error(src, at.line, key, "a MySQL group always waits for a majority", "remove the key");
        }
        (DatabaseEngine::Postgresql, None) => {
            sink.error(src, line, key, "is missing", "write 1 to lose no writes in a failover, or 0 not to wait");
        }
        (DatabaseEngine::Postgresql, Some(at)) if usize::from(at.value) > standbys => {
            let what = format!("writes would wait for {} standbys, but only {standbys} may be promoted", at.value);
            sink.error(src, at.line, key, what, "lower it, or add members");
        }
        (DatabaseEngine::Mysql, None) | (DatabaseEngine::Postgresql, Some(_)) => {}
    }
    declared.map_or(0, |at| at.value)
}

/// A MySQL group must keep its majority when any one provider is lost.
fn check_group(members: &[DatabaseMember], line: usize, src: &Src, sink: &mut Sink) {
    let key = "spec.members";
    let size = members.len();
    if size > GROUP_MAX {
        let what = format!("a MySQL group has at most {GROUP_MAX} members, not {size}");
        sink.error(src, line, key, what, "remove some");
    }
    let with_replication_address = members.iter().filter(|member| member.replication != member.writer).count();
    if with_replication_address != 0 && with_replication_address != size {
        sink.error(src, line, "spec.members.replication", "only some members have it", "set it on all, or on none");
    }
    let mut addresses = BTreeSet::new();
    for member in members {
        // One member may use the same address for both.
        for address in BTreeSet::from([&member.writer, &member.replication]) {
            let is_new = addresses.insert(address);
            if !is_new {
                sink.error(src, line, key, format!("two members have the address {address}"), "give each its own");
            }
        }
    }
    let mut by_provider = BTreeMap::<String, usize>::new();
    for region in members.iter().filter_map(|member| member.region.as_ref()) {
        *by_provider.entry(region.provider.as_str().to_owned()).or_default() += 1;
    }
    for (provider, count) in by_provider.into_iter().filter(|(_, count)| count * 2 >= size) {
        let what = format!("{provider} holds {count} of {size} members, so losing it would stop the group");
        sink.error(src, line, key, what, "use three or more providers, each with fewer than half of the members");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "apiVersion: tidegate/v1\nkind: Database\nname: payroll\nspec:\n  writesWaitFor: 1\n  members:\n    \
        - { name: pg-a, number: 0, agent: \"https://10.0.1.5:8410\", writer: \"10.0.1.5:5432\", replication: \"10.0.1.5:5433\" }\n    \
        - { name: pg-b, number: 1, agent: \"https://b:8410\", writer: \"b:5432\", replication: \"b:5433\" }\n";

    fn diagnostics(text: &str) -> String {
        let mut sink = Sink::default();
        let read = read("db.yaml", text, &mut sink);
        match sink.finish() {
            Ok(_) => format!("accepted: {}", read.is_some()),
            Err(errors) => errors.to_string(),
        }
    }

    #[test]
    fn valid_file_is_accepted() {
        let mut sink = Sink::default();
        let database = read("db.yaml", GOOD, &mut sink).unwrap();
        assert_eq!((database.quorum, database.members.len()), (1, 2));
        assert_eq!(database.named("pg-b").unwrap().id, MemberId(1));
        assert_eq!(database.member(MemberId(0)).unwrap().writer, "10.0.1.5:5432");
    }

    #[test]
    fn every_error_has_a_position_and_a_hint() {
        let duplicate_number = "db.yaml:8: spec.members.number: the number 0 is a duplicate or out of range; use a";
        for (from, to, expected) in [
            ("number: 1", "number: 0", duplicate_number),
            ("name: pg-b", "name: pg-a", "db.yaml:8: spec.members.name: `pg-a` is declared twice"),
            ("https://b:8410", "b:8410", "db.yaml:8: spec.members.agent: `b:8410` has no http or https scheme"),
            ("\"b:5432\"", "\"b\"", "db.yaml:8: spec.members.writer: `b` is not a valid address; write HOST:PORT"),
            ("writesWaitFor: 1", "writesWaitFor: 2", "db.yaml:5: spec.writesWaitFor: writes would wait for 2 standbys"),
            ("  members:", "  lagMax: 200ms\n  members:", "db.yaml:6: spec.lagMax: `200ms` is not a measurable lag"),
            ("number: 1", "number: 1, promote: false", "wait for 1 standbys, but only 0 may be promoted"),
            ("  writesWaitFor: 1\n", "", "db.yaml:3: spec.writesWaitFor: is missing"),
            ("writesWaitFor", "writeWaitsFor", "unknown key `writeWaitsFor`"),
            ("number: 1", "number: 1, reader: b", "db.yaml:8: spec.members.reader: `b` is not a valid address"),
            ("kind: Database", "kind: Service", "db.yaml:2: kind: found `Service`; write `Database`"),
        ] {
            let found = diagnostics(&GOOD.replace(from, to));
            assert!(found.contains(expected), "{from} -> {to}: {found}");
        }
        for (routes, expected) in [
            ("writer: \"db:1\"", "db.yaml:6: spec.routes.writer: `db:1` is not"),
            ("reader: \"[::]:1\"", "spec.routes.reader: no member accepts readers"),
            ("writer: \"[::]:1\", reader: \"[::1]:1\"", "route already uses this port"),
        ] {
            let found = diagnostics(&GOOD.replace("  members:", &format!("  routes: {{ {routes} }}\n  members:")));
            assert!(found.contains(expected), "{routes}: {found}");
        }
        assert!(diagnostics(&format!("{GOOD}---\n{GOOD}")).contains("2 documents"));
    }

    fn mysql(providers: &[&str]) -> String {
        let member = |(i, provider)| {
            let addresses = format!("agent: \"http://a:1\", writer: \"h{i}:2\"");
            format!("    - {{ name: my-{i}, number: {i}, region: {provider}/x, {addresses} }}\n")
        };
        let members: String = providers.iter().enumerate().map(member).collect();
        format!("apiVersion: tidegate/v1\nkind: Database\nname: shop\nspec:\n  engine: mysql\n  members:\n{members}")
    }

    #[test]
    fn mysql_group_must_survive_the_loss_of_any_provider() {
        for (providers, expected) in [
            (&["aws", "gcp", "azure"][..], "accepted: true"),
            (&["aws", "aws", "gcp", "gcp", "azure"], "accepted: true"),
            (&["aws", "aws", "gcp"], "aws holds 2 of 3 members"),
            (&["aws", "aws", "gcp", "azure"], "aws holds 2 of 4 members"),
            (&["aws", "gcp"], "gcp holds 1 of 2 members"),
            (&["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"], "at most 9 members"),
        ] {
            let found = diagnostics(&mysql(providers));
            assert!(found.contains(expected), "{providers:?}: {found}");
        }
        let waits = mysql(&["aws", "gcp", "azure"]).replace("  members:", "  writesWaitFor: 1\n  members:");
        assert!(diagnostics(&waits).contains("always waits for a majority"));
        for (to, expected) in
            [("h0:2", "two members have the address h0:2"), ("h1:2\", replication: \"h1:3", "only some")]
        {
            assert!(diagnostics(&mysql(&["aws", "gcp", "azure"]).replace("h1:2", to)).contains(expected), "{to}");
        }
    }

    #[test]
    fn reload_keeps_each_name_with_its_number() {
        let parse = |text: &str| read("db.yaml", text, &mut Sink::default()).unwrap();
        let reload = |from, to| parse(GOOD).check_reload(&parse(&GOOD.replace(from, to)));
        assert_eq!(reload("pg-b, number: 1", "pg-c, number: 2"), Ok(()));
        for (from, to) in [("number: 1", "number: 2"), ("pg-b", "pg-c"), ("payroll", "ledger")] {
            assert!(reload(from, to).is_err(), "{from} -> {to}");
        }
    }

    #[test]
    fn server_requires_class_and_member_regions() {
        let dir = tempfile::tempdir().unwrap();
        let put = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        let whole = GOOD
            .replace("writesWaitFor: 1", "writesWaitFor: 1\n  class: payroll/eu\n  load: 10 rps")
            .replace("  load:", "  routes: { writer: \"127.0.0.1:6432\" }\n  load:")
            .replace("{ name:", "{ region: aws/eu-central-1, capacity: 20 rps, name:");
        put("a.YML", &whole);
        put("notes.txt", "not a database file");
        let (all, skipped) = load_databases(dir.path()).unwrap();
        assert!(skipped.len() == 1 && skipped[0].file.ends_with("notes.txt"), "{skipped:?}");
        let [database] = all.try_into().unwrap();
        assert_eq!((database.class.as_deref(), database.load), (Some("payroll/eu"), Some(MilliRps(10_000))));
        let region = RegionName::new("aws/eu-central-1").ok();
        assert!(database.members.iter().all(|m| m.region == region && m.capacity == Some(MilliRps(20_000))));
        put("b.yaml", GOOD);
        put("c.yaml", &whole.replace("capacity: 20 rps, ", "").replace("aws/eu", "aws-eu"));
        let found = load_databases(dir.path()).unwrap_err().to_string();
        for expected in [
            "b.yaml: spec.class is missing; name the class",
            "b.yaml: pg-b has no region; name the member's region",
            "b.yaml: the database `payroll` is declared in two files",
            "c.yaml: spec.routes: port 6432 is already used by the database `payroll`",
            "c.yaml:10: spec.members.capacity: required because spec.load is set; set a capacity",
            "c.yaml:10: spec.members.region: ",
        ] {
            assert!(found.contains(expected), "{expected}: {found}");
        }
        assert!(load_databases(&dir.path().join("none")).unwrap_err().to_string().contains("cannot be read"));
    }
}
