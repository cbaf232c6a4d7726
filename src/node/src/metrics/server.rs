//! A small HTTP server for three paths. Slow clients and all other requests are rejected.

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_protocol::replica::Readiness;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Durations, text};
use crate::admin::{AdminBackend, NodeState, Service, Status, ask_recorder};

/// Monitoring systems at the same time; the others wait.
const CLIENTS_MAX: usize = 64;
/// A client has this long for all it wants.
const CLIENT_MAX: Duration = Duration::from_secs(10);
/// Who connects has something to ask.
const ASKED_MAX: Duration = Duration::from_secs(1);
/// The main loop answers within this time, or it hangs.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Pause after a failed `accept` (out of file descriptors).
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PLAIN: &str = "text/plain; charset=utf-8";

/// Answers until `until` is ready.
pub(crate) async fn serve<B: AdminBackend>(
    listener: TcpListener,
    backend: Arc<B>,
    durations: Durations,
    until: impl Future<Output = ()>,
) {
    tokio::pin!(until);
    let mut clients = JoinSet::new();
    loop {
        tokio::select! {
            () = &mut until => return,
            Some(_) = clients.join_next() => {}
            accepted = listener.accept(), if clients.len() < CLIENTS_MAX => match accepted {
                Ok((stream, _)) => {
                    let (backend, durations) = (Arc::clone(&backend), durations.clone());
                    clients.spawn(timeout(CLIENT_MAX, client(stream, backend, durations)));
                }
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    }
}

async fn client<B: AdminBackend>(stream: TcpStream, backend: Arc<B>, durations: Durations) {
    let service = service_fn(|request: Request<Incoming>| {
        let (backend, durations) = (&backend, &durations);
        async move { Ok::<_, Infallible>(answer(request.method(), request.uri().path(), &**backend, durations).await) }
    });
    let mut connection = http1::Builder::new();
    connection.timer(TokioTimer::new()).header_read_timeout(ASKED_MAX);
    let _ = connection.serve_connection(TokioIo::new(stream), service).await; // it went away, or speaks no HTTP
}

async fn answer(
    method: &Method,
    path: &str,
    backend: &impl AdminBackend,
    durations: &Durations,
) -> Response<Full<Bytes>> {
    if !matches!(path, "/metrics" | "/livez" | "/readyz") {
        return response(
            StatusCode::NOT_FOUND,
            PLAIN,
            "there are /metrics, /livez and /readyz\n".into(),
        );
    }
    if !matches!(*method, Method::GET | Method::HEAD) {
        return response(StatusCode::METHOD_NOT_ALLOWED, PLAIN, "use GET\n".into());
    }
    let Ok(Ok(status)) = timeout(ANSWER_MAX, backend.status()).await else {
        return response(
            StatusCode::SERVICE_UNAVAILABLE,
            PLAIN,
            "the node does not answer\n".into(),
        );
    };
    match path {
        "/metrics" => {
            let recorded = ask_recorder(backend, quorate_history::request::Request::State).await;
            response(StatusCode::OK, OPENMETRICS, text(status, recorded, durations))
        }
        "/livez" => response(StatusCode::OK, PLAIN, "ok\n".into()),
        _ => readiness(&status),
    }
}

/// Whether the world should send here.
fn readiness(status: &Status) -> Response<Full<Bytes>> {
    let state = match (status.readiness, status.service) {
        (Readiness::Ready, Service::In) => return response(StatusCode::OK, PLAIN, "ready\n".into()),
        (readiness, Service::In) => readiness.into(),
        (_, Service::Draining | Service::Drained) => NodeState::Draining,
    };
    response(StatusCode::SERVICE_UNAVAILABLE, PLAIN, format!("{state}\n"))
}

fn response(status: StatusCode, content_type: &'static str, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, content_type.parse().expect("a constant of this file"));
    response
}
