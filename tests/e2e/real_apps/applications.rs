//! The applications, and the clients that use each. A client's name is a module and function in `python/clients`.

use super::python::{REAL_APPS, WEB_APPS};

#[derive(Debug, Clone, Copy)]
pub(super) struct Application {
    /// The name of its service, and of its modules in `python/servers` and `python/clients`.
    pub name: &'static str,
    /// The Python packages that it needs.
    pub packages: &'static str,
    pub server: Server,
    /// Clients that work all the time, also through a deploy and the loss of a cloud.
    pub steady_clients: &'static [&'static str],
    /// Clients that run once, while the fleet is healthy.
    pub slow_clients: &'static [&'static str],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Server {
    /// A deploy reloads it gracefully. The others are stopped and started again.
    Gunicorn {
        workers: u8,
        threads: u8,
    },
    Uvicorn,
    Grpcio,
    /// SeaweedFS's S3 gateway. All clouds share its storage, in place of a replicated one.
    S3Gateway,
}

pub(super) const ALL: &[Application] = &[DJANGO, SOCKET_IO, GIT, S3, GRPC, EVENTS];

pub(super) const DJANGO: Application = Application {
    name: "django",
    packages: WEB_APPS,
    // One worker may accept every connection, and must then still have a thread for the health checks.
    server: Server::Gunicorn { workers: 3, threads: 32 },
    steady_clients: &["django.account", "django.quick_pages", "django.report_of_2_s", "django.small_upload"],
    slow_clients: &[
        "django.page_of_8_s",
        "django.page_of_8_s",
        "django.page_of_8_s",
        "django.slow_upload",
        "django.slow_upload",
        "django.slow_upload",
        "django.large_upload",
        "django.failing_export",
    ],
};

/// These are gunicorn's defaults.
pub(super) const DJANGO_WITH_ONE_WORKER: Application =
    Application { server: Server::Gunicorn { workers: 1, threads: 1 }, ..DJANGO };

pub(super) const SOCKET_IO: Application = Application {
    name: "socketio",
    packages: WEB_APPS,
    server: Server::Uvicorn,
    steady_clients: &["socketio.polling", "socketio.websocket"],
    slow_clients: &["socketio.idle_polling", "socketio.idle_websocket"],
};

const GIT: Application = Application {
    name: "git",
    packages: WEB_APPS,
    server: Server::Gunicorn { workers: 1, threads: 16 },
    steady_clients: &["git.small_pushes"],
    slow_clients: &["git.large_push_and_clone", "git.push_with_slow_hook"],
};

const S3: Application = Application {
    name: "s3",
    packages: REAL_APPS,
    server: Server::S3Gateway,
    steady_clients: &["s3.small_object"],
    slow_clients: &["s3.slow_download", "s3.slow_multipart_upload"],
};

const GRPC: Application = Application {
    name: "grpc",
    packages: REAL_APPS,
    server: Server::Grpcio,
    steady_clients: &["grpc.quick_calls", "grpc.short_stream"],
    slow_clients: &["grpc.long_call", "grpc.missed_deadline", "grpc.long_stream", "grpc.two_way_stream"],
};

pub(super) const EVENTS: Application = Application {
    name: "events",
    packages: REAL_APPS,
    server: Server::Uvicorn,
    steady_clients: &["events.short_stream"],
    slow_clients: &["events.long_stream", "events.stream_with_a_pause", "events.socket_with_pauses"],
};
