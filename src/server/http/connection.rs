//! Accepts and serves HTTP/1.1 connections, with limits on their number and on slow clients.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::HttpBody;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use peerage_core::limits::HTTP_HEAD_BYTES_MAX;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

use super::buffers::transfer_time;
use super::rejection::Rejections;
use super::{App, routes};
use crate::client::admission::Permit;
use crate::client::per_address::Origin;
use crate::os::notsent_lowat;
use crate::shared::Stage;
use crate::threads::control;
use crate::tls::{Stream, TlsMode, begins_handshake};

/// How long a closing connection goes on discarding a request, in all and while nothing arrives.
/// Source: nginx's `lingering_time` and `lingering_timeout`.
const LINGER_TIME: Duration = Duration::from_secs(30);
const LINGER_SILENCE: Duration = Duration::from_secs(5);
/// The most bytes that one read discards.
const LINGER_READ_BYTES: usize = 16 * 1024;

/// The other end of a request's connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Remote {
    pub(super) origin: Origin,
    pub(super) addr: std::net::SocketAddr,
    pub(super) is_encrypted: bool,
}

/// The time that a connection has to read a response; `None` while the node works on one. A stream
/// renews it with every piece that it sends.
#[derive(Clone, Debug)]
pub(super) struct Allowance(watch::Sender<Option<Duration>>);

/// A connection's place among the admitted ones, returned on drop.
struct Admitted(Arc<App>, Permit);

/// Serves the port for ever.
pub(super) async fn accept(app: &Arc<App>, listener: &TcpListener) {
    let router = routes::router(Arc::clone(app));
    let rejections = Rejections::new();
    loop {
        let (stream, addr) = control::accept(listener).await;
        let Ok(permit) = app.admission.enter(Origin::of(addr.ip())) else {
            rejections.add(stream);
            // A request that has arrived is answered before the next connection needs its place.
            tokio::task::yield_now().await;
            continue;
        };
        let admitted = Admitted(Arc::clone(app), permit);
        let Ok(stream) = stream.into_std() else { continue };
        if let Ok(stream) = notsent_lowat::bound(&stream).and_then(|()| TcpStream::from_std(stream))
        {
            tokio::spawn(serve(admitted, router.clone(), stream, addr));
        }
    }
}

async fn serve(admitted: Admitted, router: Router, stream: TcpStream, addr: std::net::SocketAddr) {
    let Admitted(app, permit) = &admitted;
    // A connection that is made during shutdown, such as a probe, gets one answer.
    let is_late = *app.stage.borrow() > Stage::Running;
    let opened = tokio::select! {
        opened = timeout(app.request_time, open(app, stream)) => opened,
        () = app.stage_reached(Stage::Draining), if !is_late => return,
    };
    let Ok(Some(mut stream)) = opened else { return };
    let remote =
        Remote { origin: permit.origin, addr, is_encrypted: matches!(stream, Stream::Tls(_)) };
    if exchange(app, router, remote, &mut stream, is_late).await {
        tokio::select! {
            _ = timeout(LINGER_TIME, linger(&mut stream)) => {}
            () = app.stage_reached(Stage::Draining) => {}
        }
    }
}

/// Answers requests until the connection ends. Returns whether the client may still be sending one
/// that has been answered.
async fn exchange(
    app: &App,
    router: Router,
    remote: Remote,
    stream: &mut Stream,
    is_late: bool,
) -> bool {
    let (allowance, allowed) = watch::channel(None);
    let routes = TowerToHyperService::new(router);
    let service = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(remote);
        request.extensions_mut().insert(Allowance(allowance.clone()));
        allowance.send_replace(None);
        let (response, allowance) = (routes.call(request), &allowance);
        async move {
            response.await.inspect(|response| {
                let bytes = response.body().size_hint().lower();
                allowance.send_replace(Some(app.unread_time + transfer_time(bytes)));
            })
        }
    });
    let mut connection = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(app.request_time)
            .max_header_size(HTTP_HEAD_BYTES_MAX)
            .max_buf_size(2 * HTTP_HEAD_BYTES_MAX)
            // Bodies are not copied, so they stay charged to the buffers until they are written.
            .writev(true)
            .keep_alive(!is_late)
            .serve_connection(TokioIo::new(stream.io()), service)
    );
    tokio::select! {
        ended = &mut connection => ended.map_or_else(|error| error.is_parse(), |()| true),
        () = overdue(allowed) => false,
        () = app.stage_reached(Stage::Draining), if !is_late => {
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
            false
        }
    }
}

/// Discards what the client sends until it closes. Closing with unread bytes would reset the
/// connection, and a client that is still sending would never see its answer (RFC 9112, 9.6).
async fn linger(stream: &mut Stream) {
    // Best effort: the connection closes either way.
    let _ = stream.io().shutdown().await;
    let mut unread = vec![0; LINGER_READ_BYTES];
    while let Ok(Ok(1..)) = timeout(LINGER_SILENCE, stream.io().read(&mut unread)).await {}
}

/// Runs the TLS handshake, if the node has a certificate and the client begins one.
async fn open(app: &App, stream: TcpStream) -> Option<Stream> {
    let Some(tls) = &app.settings.tls else { return Some(Stream::Plain(stream)) };
    if begins_handshake(&stream).await.ok()? {
        return tls.accept_client(stream).await.ok();
    }
    if tls.client_mode == TlsMode::Optional {
        tls.plaintext.increment();
    }
    Some(Stream::Plain(stream))
}

/// Ends when a client has not begun its next request within the time allowed for a response.
async fn overdue(mut allowed: watch::Receiver<Option<Duration>>) {
    loop {
        let allowance = allowed.borrow_and_update().unwrap_or(Duration::MAX);
        if !matches!(timeout(allowance, allowed.changed()).await, Ok(Ok(()))) {
            return;
        }
    }
}

impl Allowance {
    pub(super) fn set(&self, time: Option<Duration>) {
        self.0.send_replace(time);
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.0.admission.leave(self.1);
    }
}
