//! Accepts connections, and speaks HTTP. A stranger gets one answer: the page, which has no secret, or a WebSocket to log in on.
//!
//! There are no cookies, so another site cannot make a browser act in a visitor's name. Its origin is refused all the same.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::json;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;

use super::login::{Purpose, WebUser};
use super::places::Places;
use super::socket::{End, Socket};
use super::{Host, Site, console, page, past, screen};
use crate::screen::sender;

/// Connections that have not logged in: of everybody, and from one address.
const UNAUTHENTICATED_CLIENTS_MAX: usize = 256;
const UNAUTHENTICATED_OF_ADDRESS_MAX: usize = 16;
/// They have so long to load the page or to log in.
const UNAUTHENTICATED_TIME_MAX: Duration = Duration::from_secs(15);
/// Pause after each stranger, so that handshakes take a small part of a processor; and after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(5);
/// Threads that encode screens, however many people watch.
const ENCODERS_MAX: usize = 2;
/// Of a request's header, with cookies of other services on this host.
const HEADER_BYTES_MAX: usize = 32 << 10;
/// A browser whose host does not answer for so long loses its place.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The page's own policy is in the page, so that it also holds for a file.
const HEADERS: [(HeaderName, &str); 6] = [
    (header::CONTENT_SECURITY_POLICY, "frame-ancestors 'none'"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (header::CONNECTION, "close"),
];

/// Serves on this thread until the sender of `stopped` is gone.
pub(super) fn run<H: Host>(
    listener: std::net::TcpListener,
    site: &Arc<Site<H>>,
    stopped: oneshot::Receiver<()>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(ENCODERS_MAX)
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let listener = TcpListener::from_std(listener)?;
        tokio::select! {
            _ = stopped => Ok(()),
            never = accept(&listener, site) => match never {},
            never = site.rebuilder.end_when_idle() => match never {},
        }
    })
}

async fn accept<H: Host>(listener: &TcpListener, site: &Arc<Site<H>>) -> Infallible {
    let unauthenticated_clients = Places::new(UNAUTHENTICATED_CLIENTS_MAX, UNAUTHENTICATED_OF_ADDRESS_MAX);
    loop {
        if let Ok((stream, from)) = listener.accept().await {
            let Some(place) = unauthenticated_clients.take(sender(from.ip())) else {
                continue;
            };
            let site = Arc::clone(site);
            tokio::spawn(async move {
                let admitted = timeout(UNAUTHENTICATED_TIME_MAX, unauthenticated(stream, from.ip(), &site)).await;
                drop(place);
                if let Ok(Some((socket, web_user))) = admitted {
                    visit(socket, &web_user, &site).await;
                }
            });
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

/// From the first byte to the login; `None`: the connection has ended before.
async fn unauthenticated<H: Host>(stream: TcpStream, from: IpAddr, site: &Site<H>) -> Option<(Socket, WebUser)> {
    stream.set_nodelay(true).ok()?;
    let probes = TcpKeepalive::new()
        .with_time(SILENCE_MAX / 3)
        .with_interval(SILENCE_MAX / 3);
    SockRef::from(&stream).set_tcp_keepalive(&probes).ok()?;
    SockRef::from(&stream).set_tcp_user_timeout(Some(SILENCE_MAX)).ok()?;
    let stream = TokioIo::new(site.tls.accept(stream).await.ok()?);
    let upgrade = OnceLock::new();
    let service = service_fn(|request| {
        let response = answer(&request, site);
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            upgrade.get_or_init(|| hyper::upgrade::on(request));
        }
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let connection = http1::Builder::new()
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(stream, service);
    connection.with_upgrades().await.ok()?;
    let mut socket = Socket::new(upgrade.into_inner()?.await.ok()?).await;
    match site.door.login(&mut socket, from, &*site.host).await {
        Ok(web_user) => Some((socket, web_user)),
        Err(end) => {
            close(socket, end).await;
            None
        }
    }
}

async fn visit<H: Host>(mut socket: Socket, web_user: &WebUser, site: &Site<H>) {
    let served = async {
        match web_user.purpose {
            Purpose::Console => console::serve(&mut socket, &web_user.pass, site).await,
            Purpose::Screen { seat } => screen::serve(&mut socket, site.host.seats(), seat).await,
            Purpose::Past => past::serve(&mut socket, site).await,
        }
    };
    let Err(end) = tokio::select! {
        end = served => end,
        end = site.door.watch(&web_user.pass, &*site.host) => end,
    };
    close(socket, end).await;
}

async fn close(mut socket: Socket, end: End) {
    if let End::Refused(why) = end {
        let _ = socket.say(json!({ "refused": why })).await; // it has left already
    }
}

fn answer<H>(request: &Request<Incoming>, site: &Site<H>) -> Response<Full<Bytes>> {
    let plain = |status, text: &str| response(status, "text/plain; charset=utf-8", format!("{text}\n").into());
    let Some(page) = &site.page else {
        return plain(
            StatusCode::SERVICE_UNAVAILABLE,
            &format!("{}; {}", page::MISSING, page::HOW_TO_BUILD),
        );
    };
    // A page from `quorate web page` is a file. Browsers have two names for its origin.
    let nodes = site.settings.nodes.values().map(|node| node.url.as_str());
    let origin = request.headers().get(header::ORIGIN);
    let is_ours = origin.is_some_and(|origin| nodes.chain(["null", "file://"]).any(|ours| origin == ours));
    match request.uri().path() {
        _ if request.method() != Method::GET => plain(StatusCode::METHOD_NOT_ALLOWED, "use GET"),
        "/" => response(StatusCode::OK, "text/html; charset=utf-8", page.clone()),
        "/socket" if !is_ours => plain(StatusCode::FORBIDDEN, "only the page of a node may connect"),
        "/socket" => create_response_with_body(request, Full::default)
            .unwrap_or_else(|_| plain(StatusCode::BAD_REQUEST, "this is a WebSocket")),
        _ => plain(StatusCode::NOT_FOUND, "the browser console is at /"),
    }
}

fn response(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    for (name, value) in HEADERS.into_iter().chain([(header::CONTENT_TYPE, content_type)]) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
