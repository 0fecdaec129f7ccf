//! Tests of claims to a store, at startup and while a server runs.

use super::keeper::{Outcome, STEPS_TO_CLAIM, Situation};
use super::*;
use crate::flags::Cli;
use clap::Parser;
use std::io::Write;
use tempfile::NamedTempFile;
use tidegate_store::{Memory, Op, Txn};

const LEADING: Situation = Situation { hears_probers: false, writing_term: Some(1) };

/// A server with a keyring and a fleet that no server of another `number` has.
struct Server {
    keyring: NamedTempFile,
    fleet: Fleet,
}

impl Server {
    fn of_fleet(number: u8) -> Result<Self> {
        let mut keyring = NamedTempFile::new()?;
        writeln!(keyring, "{number:064x}")?;
        let port = format!("port: 81{number:02}");
        let files = tidegate_config::example_payroll().into_iter();
        let files = files.map(|(name, text)| (name, text.replace("port: 8080", &port)));
        Ok(Self { keyring, fleet: tidegate_config::load_documents(files.collect())?.fleet })
    }

    fn start(&self, store: &Arc<dyn Store>, flags: &[&str]) -> Result<Keeper> {
        let keyring = self.keyring.path().to_string_lossy();
        let flags = Cli::try_parse_from([&["xds-server", "--keyring", &keyring], flags].concat())?.serve;
        admit_with(Claimant::new(&flags), Some(&self.fleet), store)
    }
}

fn empty_store() -> Arc<dyn Store> {
    Arc::new(Memory::new(8))
}

fn identity(store: &Arc<dyn Store>) -> Result<Option<String>> {
    let found = StoredOwner::read(&*tidegate_global::over(Arc::clone(store)), keys::OWNER)?;
    Ok(found.owner.map(|owner| owner.id))
}

#[test]
fn foreign_server_is_refused_until_it_names_the_identity() -> Result<()> {
    let store = empty_store();
    let production = Server::of_fleet(1)?;
    let staging = Server::of_fleet(2)?;
    let mut running = production.start(&store, &[])?;
    let id = identity(&store)?.expect("the first server claims the store");
    for flags in [&[][..], &["--adopt-store", "other"]] {
        let error = staging.start(&store, flags).unwrap_err().to_string();
        assert!(error.contains("gossip keyring") && error.ends_with(&format!("--adopt-store {id}")), "{error}");
    }

    let mut adopter = staging.start(&store, &["--adopt-store", &id])?;
    assert!(matches!(adopter.step(Situation::default())?, Outcome::Current), "a follower has no journal");
    assert!(matches!(adopter.step(LEADING)?, Outcome::Journal(_)));
    assert!(matches!(adopter.step(LEADING)?, Outcome::Current));
    assert!(matches!(running.step(Situation::default())?, Outcome::Lost(_)));
    assert!(production.start(&store, &["--adopt-store", &id]).is_err(), "the flag works once");
    Ok(())
}

#[test]
fn running_server_takes_an_emptied_store_back_from_another_fleet() -> Result<()> {
    let store = empty_store();
    let production = Server::of_fleet(1)?;
    let staging = Server::of_fleet(2)?;
    let mut running = production.start(&store, &[])?;
    let id = identity(&store)?;
    store.txn(Txn::of(vec![Op::delete(keys::OWNER)]))?;
    #[expect(clippy::disallowed_methods, reason = "claims are ordered by the millisecond")]
    std::thread::sleep(Duration::from_millis(2));
    let mut foreign = staging.start(&store, &[])?;
    running.step(Situation::default())?;
    assert_eq!(identity(&store)?, id);
    assert!(matches!(foreign.step(Situation::default())?, Outcome::Lost(_)));
    Ok(())
}

#[test]
fn server_whose_directory_has_another_fleet_claims_a_store_only_after_leading_for_long() -> Result<()> {
    let store = empty_store();
    let records = tidegate_global::over(Arc::clone(&store));
    let claimant = Claimant::new(&Cli::try_parse_from(["xds-server", "--name", "server-1"])?.serve);
    let directory = Directory { revisions: vec!["other".to_owned()], has_other_fleet: true };
    let mut keeper = Keeper::new(claimant, directory, None, Arc::clone(&records));
    let hearing = Situation { hears_probers: true, ..LEADING };
    keeper.step(hearing)?;
    // A step without probers starts the count again.
    keeper.step(LEADING)?;
    for _ in 1..STEPS_TO_CLAIM {
        keeper.step(hearing)?;
    }
    assert_eq!(identity(&store)?, None);

    keeper.step(hearing)?;
    let owner = StoredOwner::read(&*records, keys::OWNER)?.owner.expect("the store is claimed");
    assert!(owner.marks.revisions.is_empty(), "the other fleet's revision was recorded: {owner:?}");
    Ok(())
}

#[test]
fn store_of_a_later_version_is_left_alone() -> Result<()> {
    let store = empty_store();
    store.txn(Txn::of(vec![Op::put(keys::LAYOUT, (keys::CURRENT_LAYOUT + 1).to_be_bytes())]))?;
    let refusal = Server::of_fleet(1)?.start(&store, &[]).map(drop).expect_err("the server must not start");
    assert!(refusal.to_string().contains("use the newer build"), "{refusal}");
    assert_eq!(identity(&store)?, None);
    Ok(())
}

#[test]
fn store_of_an_older_version_is_claimed_only_with_proof() -> Result<()> {
    let store = empty_store();
    store.txn(Txn::of(vec![Op::put(keys::PLAN, [0_u8; 32])]))?;
    let production = Server::of_fleet(1)?;
    let staging = Server::of_fleet(2)?;
    let mut foreign = staging.start(&store, &[])?;
    foreign.step(LEADING)?;
    assert_eq!(identity(&store)?, None);

    production.start(&store, &[])?.step(Situation { hears_probers: true, writing_term: None })?;
    assert!(identity(&store)?.is_some());
    assert!(matches!(foreign.step(LEADING)?, Outcome::Lost(_)));
    Ok(())
}
