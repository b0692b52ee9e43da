//! A connection that sends no password except through SCRAM. `tokio-postgres` would answer any request of the server, and has no
//! equivalent of libpq's `require_auth`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsStream};

/// The server has asked for the password in a form that reveals it.
#[derive(Debug, thiserror::Error)]
#[error("the server asks for a password without SCRAM, and has not proven its identity")]
pub(crate) struct NoScram;

pub(crate) struct ScramOnly<S> {
    pub(crate) stream: S,
    /// Whether the first message after the startup packet has yet to be checked.
    pub(crate) is_watching: bool,
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ScramOnly<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match bytes {
            _ if !self.is_watching => {}
            // The packets of the startup have no type, and begin with their length.
            [] | [0, ..] => {}
            [b'p', _, _, _, _, body @ ..] if !body.starts_with(b"SCRAM-SHA-256") => {
                return Poll::Ready(Err(io::Error::other(NoScram)));
            }
            _ => self.is_watching = false,
        }
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ScramOnly<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: TlsStream + Unpin> TlsStream for ScramOnly<S> {
    fn channel_binding(&self) -> ChannelBinding {
        self.stream.channel_binding()
    }
}
