//! Serves one connection within its limits, and passes the admitted requests to the routes.
//!
//! The errors of a connection are not logged. They are the client's, and every check of HAProxy ends with a reset.

use super::authentication::Credentials;
use super::response::{self, Body, Response};
use super::slots::{Slot, Slots};
use super::source::Source;
use super::{pages, read_only, routes};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_io_timeout::TimeoutWriter;
use tokio_rustls::TlsAcceptor;

/// The maximum size of a request's header, and of its body.
pub const REQUEST_BYTES_MAX: usize = 16 * 1024;
/// How long a client may take for the TLS handshake, for its next header, for a body, and to read more of a response. It is not a usual
/// polling interval, so that a connection is rarely closed just when it is reused.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(8);

const NEEDS_TLS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\n\r\nThis port requires HTTPS.\n";

/// What all connections share.
pub(super) struct Shared {
    pub(super) source: Rc<Source>,
    pub(super) connections: Slots,
    pub(super) tls: RefCell<Option<TlsAcceptor>>,
    pub(super) credentials: RefCell<Credentials>,
    /// Lets one request that is no health check begin in each turn of the event loop, so that health checks overtake any number of them.
    turnstile: Mutex<()>,
}

impl Shared {
    pub(super) fn new(source: Rc<Source>) -> Self {
        let (tls, credentials, turnstile) = Default::default();
        Self { source, connections: Slots::new(), tls, credentials, turnstile }
    }
}

/// Releases a slot, also if a route panics.
struct Held<'a>(&'a Slots, &'a Rc<Slot>);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.release(self.1);
    }
}

pub(super) async fn serve(shared: Rc<Shared>, stream: TcpStream, slot: Rc<Slot>) {
    let _held = Held(&shared.connections, &slot);
    // An event stream to a host that has vanished would keep its slot for a quarter of an hour. A kernel may lack the option.
    let _unsupported = rustix::net::sockopt::set_tcp_user_timeout(&stream, 30_000);
    let tls = shared.tls.borrow().clone();
    let serving = async {
        let Some(tls) = tls else {
            return serve_http(&shared, with_write_timeout(stream), &slot).await;
        };
        if let Ok(Some(stream)) = timeout(CLIENT_TIMEOUT, Box::pin(handshake(tls, stream))).await {
            Box::pin(serve_http(&shared, stream, &slot)).await;
        }
    };
    tokio::select! {
        () = serving => {}
        () = slot.evicted.notified() => {}
    }
}

/// Completes the TLS handshake. A client that sends plain HTTP is told so.
async fn handshake(tls: TlsAcceptor, mut stream: TcpStream) -> Option<impl AsyncRead + AsyncWrite + Unpin> {
    let mut first = [0];
    stream.peek(&mut first).await.ok()?;
    if first[0].is_ascii_uppercase() {
        // Closing a socket with unread data would reset the connection before the client has read the response.
        stream.read_buf(&mut Vec::with_capacity(REQUEST_BYTES_MAX)).await.ok()?;
        stream.write_all(NEEDS_TLS).await.ok()?;
        return None;
    }
    tls.accept(with_write_timeout(stream)).await.ok()
}

/// Ends a connection whose client has stopped reading. hyper has no timeout for writes.
fn with_write_timeout(stream: TcpStream) -> impl AsyncRead + AsyncWrite + Unpin {
    let mut writer = TimeoutWriter::new(stream);
    writer.set_timeout(Some(CLIENT_TIMEOUT));
    Box::pin(writer)
}

async fn serve_http(shared: &Shared, stream: impl AsyncRead + AsyncWrite + Unpin, slot: &Slot) {
    let service =
        service_fn(|request| Box::pin(async { Ok::<_, Infallible>(answer(shared, request, slot).await) }));
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(CLIENT_TIMEOUT).max_buf_size(REQUEST_BYTES_MAX);
    // A client such as `nc` closes its side after the request, and still expects the response.
    builder.half_close(true);
    let _client_error = builder.serve_connection(TokioIo::new(stream), service).await;
}

async fn answer(shared: &Shared, request: Request<Incoming>, slot: &Slot) -> Response {
    slot.note_request();
    let (request, body) = request.into_parts();
    // No route uses a body, but an unread one would reset the connection.
    let is_read = body.is_end_stream()
        || matches!(
            timeout(CLIENT_TIMEOUT, Limited::new(body, REQUEST_BYTES_MAX).collect()).await,
            Ok(Ok(_))
        );
    let mut response = match read_only::refusal(&request) {
        Some(refusal) => refusal,
        None if !is_read => {
            response::text(StatusCode::PAYLOAD_TOO_LARGE, "The body is too large or too slow.")
        }
        None if routes::is_health_check(&request) => {
            pages::lead_browser(&request, health_check(shared, &request).await)
        }
        None => protected(shared, &request, slot).await,
    };
    if !is_read {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Answers every client, because a load balancer has no credentials. Without them, the response is only the status code,
/// or the fixed page that leads a browser to the login.
async fn health_check(shared: &Shared, request: &Parts) -> Response {
    let mut response = routes::respond(&shared.source, request).await;
    let is_page =
        response.headers().get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
    if !is_page && !shared.credentials.borrow().admit(&request.headers) {
        *response.body_mut() = Body::default();
        response.headers_mut().remove(CONTENT_TYPE);
        response.headers_mut().remove(CONTENT_LENGTH);
    }
    response
}

async fn protected(shared: &Shared, request: &Parts, slot: &Slot) -> Response {
    {
        let _turn = shared.turnstile.lock().await;
        yield_now().await;
    }
    let challenge = {
        let credentials = shared.credentials.borrow();
        credentials.challenge.filter(|_| !credentials.admit(&request.headers))
    };
    if let Some(challenge) = challenge {
        let mut response = response::text(StatusCode::UNAUTHORIZED, "This path requires authentication.");
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        return response;
    }
    let response = routes::respond(&shared.source, request).await;
    let is_stream = response.body().size_hint().exact().is_none();
    if is_stream && !shared.connections.begin_stream(slot) {
        let mut response =
            response::text(StatusCode::SERVICE_UNAVAILABLE, "Too many event streams are open.");
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("10"));
        return response;
    }
    response
}
