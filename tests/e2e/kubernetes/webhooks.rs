//! The agent's writes pass its admission policy when a webhook adds to them.

use crate::kubernetes::fixture::{Cluster, MANIFESTS, deployment, eventually, object};
use crate::kubernetes::gitops::{adopted, hpa, until_minimum};
use anyhow::{Result, ensure};
use axum::{Json, Router};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use std::sync::Arc;
use tidegate_identity::crypto::provider;
use tidegate_proto::v1::Scaler;
use tidegate_proto::v1::workload_problem::Kind;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// Stamps every update with an annotation and a label. The Deployment `injected` also gets one in its pod template.
async fn mutate(Json(review): Json<Value>) -> Json<Value> {
    let request = &review["request"];
    let stamped = |metadata: &str, map: &str| {
        let path = format!("{metadata}/{map}");
        let mut value = request["object"].pointer(&path).cloned().unwrap_or_else(|| json!({}));
        value["example.com/stamp"] = request["uid"].clone();
        json!({"op": "add", "path": path, "value": value})
    };
    let mut patch = vec![stamped("/metadata", "annotations"), stamped("/metadata", "labels")];
    if request["name"] == "injected"
        && request["userInfo"]["username"] == "system:serviceaccount:tidegate:cluster-agent"
    {
        patch.push(stamped("/spec/template/metadata", "annotations"));
    }
    let patch = BASE64_STANDARD.encode(Value::Array(patch).to_string());
    let response = json!({"uid": request["uid"], "allowed": true, "patchType": "JSONPatch", "patch": patch});
    Json(json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
}

/// Serves [`mutate`] on loopback for one namespace, until the result is dropped.
async fn start_webhook(cluster: &Cluster, namespace: &'static str) -> Result<JoinSet<()>> {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let key = PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![identity.cert.der().clone()], key.into())?;
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("https://{}/", listener.local_addr()?);
    let service = TowerToHyperService::new(Router::new().fallback(mutate));
    let mut server = JoinSet::new();
    server.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let handshake = acceptor.accept(stream);
            let service = service.clone();
            connections.spawn(async move {
                let stream = TokioIo::new(handshake.await?);
                Builder::new(TokioExecutor::new()).serve_connection(stream, service).await
            });
        }
    });
    let resources = ["deployments", "horizontalpodautoscalers", "leases"];
    let webhook = json!({
        "name": "stamp.example.com",
        "clientConfig": {"url": url, "caBundle": BASE64_STANDARD.encode(identity.cert.pem())},
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["UPDATE"], "resources": resources}],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
    });
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": "stamp"},
        "webhooks": [webhook],
    });
    cluster.existing(namespace).create(&[configuration]).await?;
    Ok(server)
}

pub(crate) async fn writes_pass_a_mutating_webhook(cluster: &Cluster) -> Result<()> {
    let lease = object("coordination.k8s.io/v1", "Lease", "tidegate-db", &json!({"holderIdentity": "a"}));
    let objects = [deployment("api", 0), deployment("injected", 0), deployment("auto", 1), hpa("auto", 1), lease];
    let ns = cluster.namespace("mutated", &objects).await?;
    ns.kubectl(&format!("apply -f {MANIFESTS}/volume-role.yaml -f {MANIFESTS}/volumes-policy.yaml")).await?;
    let _webhook = start_webhook(cluster, "mutated").await?;
    // The webhook and the volumes' policy take effect after a moment.
    let as_agent = format!("lease/tidegate-db --kubeconfig={} --field-manager=tidegate", cluster.kubeconfig.display());
    eventually(async || {
        let probe = ns.kubectl("patch deployment/api --type=merge -p {} --dry-run=server -o json").await?;
        ensure!(probe.contains("example.com/stamp"), "{probe}");
        let foreign = json!({"metadata": {"annotations": {"other": "x"}}});
        let result = ns.patch(&format!("{as_agent} --dry-run=server"), &foreign).await;
        ensure!(result.as_ref().is_err_and(|error| error.to_string().contains("only its own fields")), "{result:?}");
        Ok(())
    })
    .await?;
    ns.patch(&as_agent, &json!({"metadata": {"annotations": {"tidegate/epoch": "2"}}})).await?;

    let (_agent, server) = cluster.agent().await?;
    let scaled = ["api", "injected"].map(|name| adopted(&ns, name, Scaler::Tidegate, 2));
    server.send(1, 1, &[&scaled[..], &[adopted(&ns, "auto", Scaler::Hpa, 2)]].concat());
    server.until_problem("injected", Kind::Warning, "scaled without a record of its original count").await?;
    for name in ["api", "auto"] {
        server.until(name, |w| w.report.replicas == 2 && w.report.problems.is_empty()).await?;
    }
    until_minimum(&ns, "auto", 2).await?;
    let api = ns.get("deployment/api").await?;
    ensure!(api["metadata"]["annotations"]["tidegate/term"] == "1", "{api}");
    let injected = ns.get("deployment/injected").await?;
    ensure!(injected["spec"]["replicas"] == 2, "{injected}");
    ensure!(injected["spec"]["template"]["metadata"]["annotations"].is_null(), "{injected}");
    Ok(())
}
