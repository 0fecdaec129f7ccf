//! Stored access tokens: `ci` never expires, `leaked` is revoked, and `deploy` lasted for an hour.

use super::server::Server;
use super::{Release, V0_3, V0_4, Workspace};
use anyhow::Result;
use reqwest::StatusCode;
use tidegate_api::stored_tokens::{TokenChange, TokenList};
use tidegate_e2e::until_value;

const CI: &str = "server/token-ci";
const LEAKED: &str = "server/token-leaked";

async fn status_with(server: &Server, token_file: &str) -> Result<StatusCode> {
    Ok(server.get_as(token_file, "/v1/whoami").await?.status())
}

async fn check_only_ci_is_accepted(server: &Server) -> Result<()> {
    until_value("the token is accepted", || status_with(server, CI), |status| status == StatusCode::OK).await?;
    assert_eq!(status_with(server, LEAKED).await?, StatusCode::UNAUTHORIZED);
    Ok(())
}

#[tokio::test]
async fn tokens_keep_their_grants_expiry_and_revocation() -> Result<()> {
    check_tokens(V0_3, 1_798_839_519_708).await?;
    check_tokens(V0_4, 1_799_467_024_251).await
}

async fn check_tokens(release: Release, deploy_until_ms: i64) -> Result<()> {
    let server = Server::on_embedded_store(Workspace::new(release)?, "").await?;
    check_only_ci_is_accepted(&server).await?;

    let TokenList { tokens, .. } = server.cli(&["token", "list"])?;
    let [ci, deploy, leaked] = &tokens[..] else { panic!("{tokens:?}") };
    assert_eq!((ci.subject.as_str(), ci.grant.role.as_str(), ci.until_ms), ("token:ci/alice", "viewer", None));
    assert_eq!((leaked.name.as_str(), leaked.state.as_str()), ("leaked", "revoked"));
    // Its state depends on today's date. Its record stays, because only the creation of a token prunes old ones.
    assert_eq!((deploy.grant.role.as_str(), deploy.until_ms), ("operator", Some(deploy_until_ms)));
    assert_eq!(deploy.grant.services, Some(vec!["shop".to_owned()]));
    Ok(())
}

#[tokio::test]
async fn restored_token_is_suspended_until_it_is_resumed() -> Result<()> {
    for release in [V0_3, V0_4] {
        let server = Server::on_restored_backup(release).await?;
        until_value("the token is refused", || status_with(&server, CI), |status| status == StatusCode::UNAUTHORIZED)
            .await?;
        server.cli::<TokenChange>(&["token", "resume", "ci", "--reason", "still needed"])?;
        check_only_ci_is_accepted(&server).await?;
    }
    Ok(())
}
