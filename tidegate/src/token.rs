//! `token create`, `list`, `revoke` and `resume`.

use crate::args::Output;
use crate::args::token::{CreateToken, RevokeToken, TokenVerb};
use crate::client::Client;
use crate::failure::{Failure, PENDING};
use crate::output::stdout_error;
use crate::ui::{out, print_each, print_marked, show, state, table, when};
use tidegate_api::stored_tokens::{
    CreateTokenRequest, FileTokenLine, ResumeTokensRequest, RevokeTokenRequest, StoredTokenLine, TokenChange,
    TokenList, TokenServerLine,
};

pub(crate) async fn token(client: &Client, out: Output, verb: &TokenVerb) -> Result<u8, Failure> {
    match verb {
        TokenVerb::Create(args) => create(client, out, args).await,
        TokenVerb::List => list(client, out).await,
        TokenVerb::Revoke(args) => revoke(client, out, args).await,
        TokenVerb::Resume { tokens, reason } => resume(client, out, tokens, reason).await,
    }
}

async fn create(client: &Client, out: Output, args: &CreateToken) -> Result<u8, Failure> {
    let request = CreateTokenRequest {
        name: args.name.clone(),
        role: args.role.clone(),
        services: args.services.clone(),
        for_ms: args.for_ms,
        no_expiry: args.no_expiry,
        reason: args.reason.clone(),
    };
    let change: TokenChange = client.post("/v1/tokens", &request).await?;
    // Print only the token on stdout, so that `> FILE` captures it.
    show(out, &change, |change| print_each("", &change.secret))?;
    if stdout_error().is_some() {
        let next = format!("run `tidegate token revoke {} --reason REASON`, and create it again", args.name);
        return Err(Failure::new("the token was created, but could not be written", next));
    }
    for token in &change.tokens {
        let expiry = token.until_ms.map_or("never expires".to_owned(), |until| format!("expires {}", when(until)));
        eprintln!("created {}, {}; it {expiry}, and is shown only once", token.subject, token.grant);
    }
    if let Some(servers) = confirmed_by(&change.servers) {
        eprintln!("accepted by {servers}");
    }
    for warning in activation_warnings(&change) {
        eprintln!("warning: {warning}");
    }
    Ok(0)
}

async fn revoke(client: &Client, out: Output, args: &RevokeToken) -> Result<u8, Failure> {
    let request = RevokeTokenRequest {
        token: args.name.clone(),
        created_by: args.created_by.clone(),
        forget_servers: args.forget_servers.clone(),
        reason: args.reason.clone(),
    };
    let change: TokenChange = client.post("/v1/tokens/revoke", &request).await?;
    show(out, &change, |change| {
        print_states(change);
        print_marked("warning", revocation_warnings(change));
    })?;
    if change.confirmed {
        return Ok(0);
    }
    let next = "run the command again when they respond; for a server that no longer exists, add --forget-server NAME";
    Err(Failure::new("the revocation is stored, but not every server has confirmed it", next).with_code(PENDING))
}

async fn resume(client: &Client, out: Output, tokens: &[String], reason: &str) -> Result<u8, Failure> {
    let request = ResumeTokensRequest { tokens: tokens.to_vec(), reason: reason.to_owned() };
    let change: TokenChange = client.post("/v1/tokens/resume", &request).await?;
    show(out, &change, |change| {
        print_states(change);
        print_marked("warning", activation_warnings(change));
    })?;
    Ok(if change.confirmed { 0 } else { PENDING })
}

fn print_states(change: &TokenChange) {
    for token in &change.tokens {
        out!("{} ({}) is {}", token.subject, token.id, token.state);
    }
    if let Some(servers) = confirmed_by(&change.servers) {
        out!("{} confirmed by {servers}", state("ok"));
    }
}

fn in_state<'a>(servers: &'a [TokenServerLine], wanted: &str) -> Vec<&'a TokenServerLine> {
    servers.iter().filter(|server| server.state == wanted).collect()
}

fn confirmed_by(servers: &[TokenServerLine]) -> Option<String> {
    let confirmed = in_state(servers, TokenServerLine::CONFIRMED);
    let names: Vec<&str> = confirmed.iter().map(|server| server.server.as_str()).collect();
    if names.is_empty() { None } else { Some(names.join(", ")) }
}

fn activation_warnings(change: &TokenChange) -> Vec<String> {
    let mut warnings = change.warnings.clone();
    for TokenServerLine { server, why, .. } in in_state(&change.servers, TokenServerLine::UNCONFIRMED) {
        warnings.push(format!("{server} has not confirmed, and may refuse the token: {why}"));
    }
    warnings
}

fn revocation_warnings(change: &TokenChange) -> Vec<String> {
    let mut warnings = change.warnings.clone();
    for TokenServerLine { server, why, .. } in in_state(&change.servers, TokenServerLine::UNCONFIRMED) {
        warnings.push(format!("{server} has not confirmed, and may still accept the token: {why}"));
    }
    warnings
}

async fn list(client: &Client, out: Output) -> Result<u8, Failure> {
    let found: TokenList = client.get("/v1/tokens").await?;
    show(out, &found, print_list)
}

fn print_list(found: &TokenList) {
    if !found.tokens.is_empty() {
        let header = ["STORED TOKEN", "ID", "STATE", "ROLE", "CREATED BY", "EXPIRES"];
        out!("{}", table(&header, found.tokens.iter().map(stored_row)));
    } else if found.store_error.is_none() {
        out!("no stored tokens");
    }
    if !found.file_tokens.is_empty() {
        let header = ["IN TOKEN FILE", "KIND", "STATE", "ROLE", "SERVERS", "EXPIRES"];
        out!("\n{}", table(&header, found.file_tokens.iter().map(file_row)));
    }
    if let Some(error) = &found.store_error {
        out!("{} stored tokens may be missing or out of date: {error}", state("warning"));
    }
    for server in &found.servers {
        if server.state != TokenServerLine::CONFIRMED {
            out!("{} the token file of {} is not shown: {}", state("warning"), server.server, server.why);
        }
    }
    if found.tokens.iter().any(|token| token.state == "suspended") {
        out!("a restore has suspended tokens; an admin can run `tidegate token resume NAME --reason REASON`");
    }
}

fn stored_row(token: &StoredTokenLine) -> Vec<String> {
    vec![
        token.name.clone(),
        token.id.clone(),
        state(&token.state),
        token.grant.to_string(),
        token.created_by.clone(),
        expiry(token.until_ms),
    ]
}

fn file_row(line: &FileTokenLine) -> Vec<String> {
    vec![
        line.subject.clone(),
        if line.is_certificate { "certificate" } else { "token" }.to_owned(),
        state(&line.state),
        line.role.clone(),
        line.servers.join(", "),
        expiry(line.until_ms),
    ]
}

fn expiry(until_ms: Option<i64>) -> String {
    until_ms.map_or_else(|| "never".to_owned(), when)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_that_has_not_confirmed_is_a_warning() {
        let server = |name: &str, state: &str| TokenServerLine {
            server: name.to_owned(),
            state: state.to_owned(),
            why: "a reason".to_owned(),
        };
        let change = TokenChange {
            api_version: String::new(),
            secret: None,
            tokens: Vec::new(),
            servers: vec![server("a", "confirmed"), server("b", "unconfirmed")],
            confirmed: false,
            warnings: Vec::new(),
        };
        assert_eq!(confirmed_by(&change.servers).as_deref(), Some("a"));
        assert_eq!(activation_warnings(&change), ["b has not confirmed, and may refuse the token: a reason"]);
        assert_eq!(revocation_warnings(&change), ["b has not confirmed, and may still accept the token: a reason"]);
    }
}
