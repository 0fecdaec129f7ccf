//! Black-box tests of the filter configurations that ECDS carries.

use tidegate_xds::TypeUrl::{Ecds, Rds};
use tonic::Code;

use crate::support::{RawStream, names, server, snapshot, subscribe, with_versions};

#[tokio::test]
async fn routes_wait_for_the_filter_configuration_that_they_may_name() {
    let server = server(&[(Ecds, "jwt", "one service"), (Rds, "r", "one service")]).await;
    let mut client = RawStream::open(&server, "node", subscribe(Ecds, &["jwt"])).await;
    client.accept(Ecds).await;
    client.send(subscribe(Rds, &["r"])).await;
    client.accept(Rds).await;

    server.engine.publish(snapshot(&[(Ecds, "jwt", "two services"), (Rds, "r", "two services")]), 2).unwrap();
    let extension = client.next_of(Ecds).await;
    client.assert_quiet().await;
    client.ack(&extension).await;
    assert_eq!(names(&client.accept(Rds).await), ["r"]);
}

#[tokio::test]
async fn outdated_server_refuses_only_a_client_that_holds_another_configuration() {
    let server = server(&[(Ecds, "jwt", "revoked keys")]).await;
    let resuming = || with_versions(subscribe(Ecds, &["jwt"]), &[("jwt", "another version")]);
    server.engine.set_extensions_outdated(true);
    let mut holding = RawStream::open(&server, "holding", resuming()).await;
    assert_eq!(holding.end().await.code(), Code::Unavailable);
    let mut empty = RawStream::open(&server, "empty", subscribe(Ecds, &["jwt"])).await;
    assert_eq!(names(&empty.accept(Ecds).await), ["jwt"]);

    server.engine.set_extensions_outdated(false);
    let mut holding = RawStream::open(&server, "holding", resuming()).await;
    assert_eq!(names(&holding.accept(Ecds).await), ["jwt"]);
}
