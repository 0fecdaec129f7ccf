//! A scripted HTTP server on loopback, for responses that the fake providers do not give.

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

pub(crate) type MockRequest = Request<Bytes>;
type Handler = Arc<dyn Fn(&MockRequest) -> Response<String> + Send + Sync>;

pub(crate) struct Mock {
    pub(crate) port: u16,
    requests: Arc<Mutex<Vec<MockRequest>>>,
    _task: JoinSet<()>,
}

pub(crate) fn reply(status: u16, body: impl Into<String>) -> Response<String> {
    Response::builder().status(status).body(body.into()).unwrap()
}

pub(crate) fn header<'a>(request: &'a MockRequest, name: &str) -> &'a str {
    request.headers().get(name).map_or("", |value| value.to_str().unwrap())
}

impl Mock {
    pub(crate) async fn start(handler: impl Fn(&MockRequest) -> Response<String> + Send + Sync + 'static) -> Self {
        Self::with_tls(None, handler).await
    }

    pub(crate) async fn with_tls(
        tls: Option<TlsAcceptor>,
        handler: impl Fn(&MockRequest) -> Response<String> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, requests) = (listener.local_addr().unwrap().port(), Arc::<Mutex<Vec<_>>>::default());
        let (log, mut task) = (requests.clone(), JoinSet::new());
        let handler: Handler = Arc::new(move |request| {
            log.lock().unwrap().push(request.clone());
            handler(request)
        });
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (tls, handler) = (tls.clone(), handler.clone());
                connections.spawn(async move {
                    let Some(tls) = tls else { return serve(stream, handler).await };
                    if let Ok(stream) = tls.accept(stream).await {
                        serve(stream, handler).await;
                    }
                });
            }
        });
        Self { port, requests, _task: task }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub(crate) fn requests(&self) -> Vec<MockRequest> {
        self.requests.lock().unwrap().clone()
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, handler: Handler) {
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let handler = handler.clone();
        async move {
            let (head, body) = request.into_parts();
            let request = Request::from_parts(head, body.collect().await?.to_bytes());
            Ok::<_, hyper::Error>(handler(&request).map(Full::<Bytes>::from))
        }
    });
    let stream = hyper_util::rt::TokioIo::new(stream);
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(stream, service).await;
}
