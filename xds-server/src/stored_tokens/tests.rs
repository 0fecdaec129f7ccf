//! Tests of the decisions, the cache and the restores on an in-memory store, and of the servers' responses.

use super::survey::Outcome;
use super::*;
use crate::flags::Cli;
use clap::Parser;
use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::atomic::{AtomicBool, Ordering};
use tidegate_access::stored_tokens::{DEFAULT_LIFETIME, USER_TOKENS_MAX};
use tidegate_api::access::{AuthMethod, Grants};
use tidegate_api::conditions::State;
use tidegate_api::stored_tokens::{CreateTokenRequest, RevokeTokenRequest};
use tidegate_api::tokens::{Role, new_token};
use tidegate_domain::Millis;
use tidegate_store::record::BackupHeader;
use tidegate_store::{Memory, Row, Store, Txn, TxnOutcome, UnavailableReason, WriteEffect};

const NOW: Wall = Wall(1_800_000_000_000);
const HEADER: BackupHeader = BackupHeader { at: NOW, version: String::new() };

fn memory() -> Arc<dyn GlobalStore> {
    tidegate_global::over(Arc::new(Memory::new(8)))
}

fn server_on(store: Arc<dyn GlobalStore>) -> Arc<StoredTokens> {
    Arc::new(StoredTokens::new(&Cli::parse_from(["xds-server"]).serve, None, store))
}

fn user(name: &str, grants: Grants) -> Principal {
    Principal { subject: name.to_owned(), user: name.to_owned(), grants, method: AuthMethod::TokenFile, until: None }
}

fn admin() -> Principal {
    user("anna", Grants::unlimited(Role::Admin))
}

fn request(name: &str, role: &str) -> CreateTokenRequest {
    CreateTokenRequest { name: name.to_owned(), role: role.to_owned(), ..CreateTokenRequest::default() }
}

/// Creates a token, reloads the cache and returns the secret.
fn issue(server: &StoredTokens, creator: &Principal, request: &CreateTokenRequest) -> Result<String, Box<ApiError>> {
    let credential = generate_credential().unwrap();
    let drafted = draft(request, creator, &credential, NOW)?;
    storage::commit(&*server.global, |table| create(table, &drafted, creator, NOW))?;
    server.reload_blocking();
    Ok(credential.secret)
}

fn revoke_named(store: &dyn GlobalStore, caller: &Principal, name: &str) -> Result<Change, Box<ApiError>> {
    let request = RevokeTokenRequest { token: Some(name.to_owned()), ..RevokeTokenRequest::default() };
    Ok(storage::commit(store, |table| revoke(table, &request, caller, NOW))?.change)
}

fn admitted(server: &StoredTokens, secret: &str) -> Principal {
    server.admit(secret, NOW).unwrap().unwrap()
}

fn refusal(server: &StoredTokens, secret: &str) -> String {
    server.admit(secret, NOW).unwrap().unwrap_err().message
}

#[test]
fn token_expires_by_default_and_only_its_hash_is_stored() {
    let server = server_on(memory());
    let secret = issue(&server, &admin(), &request("ci", "operator")).unwrap();
    assert_eq!(admitted(&server, &secret).subject, "token:ci/anna");
    let expired = server.admit(&secret, NOW + DEFAULT_LIFETIME).unwrap().unwrap_err();
    assert_eq!(expired.message, "the token has expired");
    assert!(server.admit("tg_of_a_file", NOW).is_none());
    let rows = server.global.range("access-").unwrap();
    assert_eq!(rows.len(), 3, "the token, the version and this server");
    assert!(rows.iter().all(|(_, row)| !String::from_utf8_lossy(&row.value).contains(&secret)));
}

#[test]
fn fleet_without_stored_tokens_stores_nothing() {
    let server = server_on(memory());
    server.reload_blocking();
    assert_eq!(refusal(&server, "tgs_00"), "the token is unknown");
    assert!(server.global.range("access-").unwrap().is_empty());
}

#[test]
fn token_never_has_more_than_its_creator() {
    let server = server_on(memory());
    let shop = Principal { until: Some(NOW + Millis::HOUR), ..user("bert", Grants::limited(Role::Operator, ["shop"])) };
    let limited =
        |role: &str, service: &str| CreateTokenRequest { services: vec![service.to_owned()], ..request("ci", role) };
    let excessive = [
        request("ci", "operator"),
        limited("admin", "shop"),
        limited("operator", "cart"),
        CreateTokenRequest { for_ms: Some(2 * Millis::HOUR.0), ..limited("operator", "shop") },
        CreateTokenRequest { no_expiry: true, ..limited("operator", "shop") },
    ];
    for request in &excessive {
        assert_eq!(issue(&server, &shop, request).unwrap_err().catalogued(), Code::Forbidden, "{request:?}");
    }
    let token = admitted(&server, &issue(&server, &shop, &limited("operator", "shop")).unwrap());
    assert_eq!(token.grants, shop.grants);
    assert_eq!(token.until, shop.until);

    let signed_in = Principal { method: AuthMethod::SignIn, ..shop };
    let lasting = admitted(&server, &issue(&server, &signed_in, &request("reader", "viewer")).unwrap());
    assert_eq!(lasting.until, Some(NOW + DEFAULT_LIFETIME));
}

#[test]
fn invalid_request_is_refused() {
    let server = server_on(memory());
    let invalid = [
        request("ci/bert", "viewer"),
        request("oidc:bert", "viewer"),
        request("", "viewer"),
        request("ci", "instance"),
        request("ci", "root"),
        CreateTokenRequest { services: vec!["shop".to_owned()], ..request("ci", "viewer") },
        CreateTokenRequest { for_ms: Some(0), ..request("ci", "viewer") },
        CreateTokenRequest { for_ms: Some(1), no_expiry: true, ..request("ci", "viewer") },
    ];
    for request in &invalid {
        assert_eq!(issue(&server, &admin(), request).unwrap_err().catalogued(), Code::BadRequest, "{request:?}");
    }
}

#[test]
fn chain_counts_as_its_first_creator_and_ends_with_its_root() {
    let server = server_on(memory());
    let first = issue(&server, &admin(), &request("first", "admin")).unwrap();
    let second = issue(&server, &admitted(&server, &first), &request("second", "admin")).unwrap();
    let cached = admitted(&server, &second);
    let third = issue(&server, &cached, &request("third", "admin")).unwrap();
    let unrelated = issue(&server, &admin(), &request("unrelated", "admin")).unwrap();
    assert_eq!(admitted(&server, &third).user, "anna");

    assert_eq!(revoke_named(&*server.global, &admin(), "first").unwrap().written.len(), 3);
    let late = issue(&server, &cached, &request("late", "admin")).unwrap_err();
    assert_eq!(late.catalogued(), Code::Unauthenticated);
    server.reload_blocking();
    assert_eq!(refusal(&server, &third), "the token was revoked");
    assert_eq!(admitted(&server, &unrelated).user, "anna");
    let repeated = revoke_named(&*server.global, &admin(), "first").unwrap();
    assert_eq!((repeated.written.len(), repeated.ids().len()), (0, 3));
}

#[test]
fn revocation_needs_an_admin_or_the_creator_with_the_tokens_role() {
    let server = server_on(memory());
    let bert = user("bert", Grants::unlimited(Role::Operator));
    issue(&server, &bert, &request("ci", "operator")).unwrap();
    for caller in [user("carl", bert.grants.clone()), user("bert", Grants::limited(Role::Operator, ["shop"]))] {
        assert_eq!(revoke_named(&*server.global, &caller, "ci").unwrap_err().catalogued(), Code::Forbidden);
    }
    assert_eq!(revoke_named(&*server.global, &bert, "ci").unwrap().written.len(), 1);
}

#[test]
fn token_cannot_revoke_the_other_tokens_of_its_creator() {
    let server = server_on(memory());
    let for_shop = CreateTokenRequest { services: vec!["shop".to_owned()], ..request("shop-ci", "operator") };
    let shop = admitted(&server, &issue(&server, &admin(), &for_shop).unwrap());
    issue(&server, &admin(), &request("cart-dashboard", "viewer")).unwrap();
    issue(&server, &shop, &request("shop-dashboard", "viewer")).unwrap();
    assert_eq!(revoke_named(&*server.global, &shop, "cart-dashboard").unwrap_err().catalogued(), Code::Forbidden);
    for name in ["shop-dashboard", "shop-ci"] {
        assert_eq!(revoke_named(&*server.global, &shop, name).unwrap().written.len(), 1, "{name}");
    }
}

#[test]
fn revocation_by_creator_finds_every_spelling_of_the_name() {
    let server = server_on(memory());
    for (name, creator) in [("a", "oidc:Bert@id.test"), ("b", "bert@id.test"), ("c", "oidc:carl@id.test")] {
        issue(&server, &user(creator, Grants::unlimited(Role::Operator)), &request(name, "viewer")).unwrap();
    }
    let all = RevokeTokenRequest { created_by: Some("oidc:bert@id.test".to_owned()), ..RevokeTokenRequest::default() };
    let committed = storage::commit(&*server.global, |table| revoke(table, &all, &admin(), NOW)).unwrap();
    assert_eq!(committed.change.written.len(), 2);
}

#[test]
fn names_and_the_limit_per_user_count_only_live_tokens() {
    let server = server_on(memory());
    for number in 0..USER_TOKENS_MAX {
        issue(&server, &admin(), &request(&format!("t{number}"), "viewer")).unwrap();
    }
    let bert = user("bert", Grants::unlimited(Role::Operator));
    assert!(issue(&server, &bert, &request("t0", "viewer")).unwrap_err().message.contains("already has a token"));
    assert!(issue(&server, &admin(), &request("more", "viewer")).unwrap_err().message.contains("limit"));

    let all = RevokeTokenRequest { created_by: Some("anna".to_owned()), ..RevokeTokenRequest::default() };
    let committed = storage::commit(&*server.global, |table| revoke(table, &all, &admin(), NOW)).unwrap();
    assert_eq!(committed.change.written.len(), USER_TOKENS_MAX);
    let reused = issue(&server, &bert, &request("t0", "viewer")).unwrap();
    assert_eq!(admitted(&server, &reused).subject, "token:t0/bert");
}

/// One server's connection to a store, which a test can cut.
#[derive(Debug)]
struct Link {
    store: Arc<dyn GlobalStore>,
    is_cut: AtomicBool,
}

impl Link {
    fn store(&self) -> Result<&dyn GlobalStore, StoreError> {
        if self.is_cut.load(Ordering::Relaxed) {
            return Err(StoreError::unavailable(UnavailableReason::Unreachable, "cut", WriteEffect::No));
        }
        Ok(&*self.store)
    }
}

impl GlobalStore for Link {
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
        self.store()?.get(key)
    }
    fn range(&self, prefix: &str) -> Result<Vec<(String, Row)>, StoreError> {
        self.store()?.range(prefix)
    }
    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        self.store()?.txn(txn)
    }
}

#[tokio::test]
async fn server_without_the_store_admits_from_its_cache_and_obeys_a_revocation() {
    let store = memory();
    let link = Arc::new(Link { store: Arc::clone(&store), is_cut: AtomicBool::new(false) });
    let server = server_on(Arc::clone(&link) as _);
    let secret = issue(&server, &admin(), &request("ci", "operator")).unwrap();
    link.is_cut.store(true, Ordering::Relaxed);
    server.reload_blocking();
    assert_eq!(admitted(&server, &secret).user, "anna");
    assert!(server.list().await.error.is_some());
    assert_eq!(storage::registered(&*store).unwrap().len(), 1, "a revocation must find this server");

    let revoked = revoke_named(&*store, &admin(), "ci").unwrap().ids();
    let reply = server.confirm(&TokenSyncRequest { revoked, ..TokenSyncRequest::default() }).await;
    assert_eq!(reply.error, "");
    assert_eq!(refusal(&server, &secret), "the token was revoked");

    let restarted = server_on(link);
    restarted.reload_blocking();
    assert_eq!(restarted.admit(&secret, NOW).unwrap().unwrap_err().catalogued(), Code::NotReady);
}

#[tokio::test]
async fn server_that_shuts_down_is_unlisted_and_admits_nothing() {
    let server = server_on(memory());
    let secret = issue(&server, &admin(), &request("ci", "operator")).unwrap();
    Arc::clone(&server).leave().await;
    server.reload_blocking();
    assert!(storage::registered(&*server.global).unwrap().is_empty());
    assert!(server.admit(&secret, NOW).unwrap().is_err());
}

/// Checks that `secret`, the token `ci`, is suspended in `restored` until it is resumed.
fn assert_suspended_until_resumed(restored: Arc<dyn GlobalStore>, secret: &str) {
    assert!(storage::registered(&*restored).unwrap().is_empty());
    let server = server_on(restored);
    server.reload_blocking();
    assert!(refusal(&server, secret).contains("suspended"));
    assert_eq!(server.check(NOW).unwrap().evidence, "a restore from a backup has suspended 1 token");
    storage::commit(&*server.global, |table| resume(table, &["ci".to_owned()], NOW)).unwrap();
    server.reload_blocking();
    assert_eq!(admitted(&server, secret).user, "anna");
    assert_eq!(server.check(NOW), None);
}

#[test]
fn restore_of_the_servers_store_suspends_tokens() {
    let own = Arc::new(Memory::new(8));
    let server = server_on(tidegate_global::over(Arc::clone(&own) as _));
    let secret = issue(&server, &admin(), &request("ci", "operator")).unwrap();
    let mut backup = Vec::new();
    crate::backup::write(&*own.snapshot().unwrap(), &HEADER, &mut backup).unwrap();
    let restored = Memory::new(8);
    let summary = crate::backup::restore(Cursor::new(backup), &restored, NOW).unwrap();
    assert!(summary.to_string().contains("tokens are suspended"), "{summary}");
    assert_suspended_until_resumed(tidegate_global::over(Arc::new(restored)), &secret);
}

#[test]
fn restore_of_the_global_store_suspends_tokens() {
    let server = server_on(memory());
    let secret = issue(&server, &admin(), &request("ci", "operator")).unwrap();
    let mut backup = Vec::new();
    tidegate_global::backup::write(&*server.global, &HEADER, &mut backup).unwrap();
    let restored = memory();
    tidegate_global::backup::restore(backup.as_slice(), &*restored, NOW).unwrap();
    assert_suspended_until_resumed(restored, &secret);
}

fn reply(server: &str, token_file: &str) -> TokenSyncReply {
    let file = files::entries(&Tokens::parse(token_file).unwrap());
    TokenSyncReply { server: server.to_owned(), error: String::new(), file }
}

#[test]
fn reply_counts_only_for_the_server_that_sent_it() {
    let at = |name: Option<&str>, url: &str| ServerAddress { name: name.map(str::to_owned), url: url.to_owned() };
    let servers = [at(None, "b-public"), at(Some("b"), "b-local"), at(Some("c"), "b-public"), at(None, "dead")];
    let by_url = BTreeMap::from([
        ("b-public".to_owned(), Outcome::Replied(reply("b", ""))),
        ("b-local".to_owned(), Outcome::Failed("refused".to_owned())),
        ("dead".to_owned(), Outcome::Failed("refused".to_owned())),
    ]);
    let lines = Survey::attribute(reply("a", ""), &servers, &by_url).lines();
    let states: Vec<String> = lines.iter().map(|line| format!("{} {}", line.server, line.state)).collect();
    assert_eq!(states, ["a confirmed", "b confirmed", "c unconfirmed", "dead unconfirmed"]);
}

#[test]
fn difference_between_token_files_names_the_servers() {
    let line = |name: &str, until: Option<Wall>| new_token(name, Role::Admin, until).unwrap().1;
    let check = |file_a: &str, file_b: &str| {
        let outcomes = BTreeMap::from([
            ("a".to_owned(), Outcome::Replied(reply("a", file_a))),
            ("b".to_owned(), Outcome::Replied(reply("b", file_b))),
        ]);
        file_check(&Survey(outcomes), NOW).unwrap()
    };
    let anna = line("anna", None);
    let with_expired = format!("# a comment\n{}\n{anna}", line("bert", Some(NOW)));
    assert_eq!(check(&anna, &with_expired).state, State::Ok);

    let rotated = check(&anna, &line("anna", None));
    assert_eq!(rotated.state, State::Warning);
    assert!(rotated.evidence.contains("a line for `anna` (admin) is on a but not on b"), "{rotated:?}");
    assert!(rotated.evidence.contains("a line for `anna` (admin) is on b but not on a"), "{rotated:?}");

    let mixed = BTreeMap::from([
        ("a".to_owned(), Outcome::Replied(reply("a", &anna))),
        ("b".to_owned(), Outcome::Failed("refused".to_owned())),
    ]);
    let unverified = file_check(&Survey(mixed), NOW).unwrap();
    assert_eq!(unverified.state, State::Warning);
    assert!(unverified.evidence.starts_with("b was not compared"), "{unverified:?}");
}
