//! Runs a connection, and ends its session properly. PostgreSQL logs a connection that closes without a `Terminate` message.

use super::LinkError;
use crate::connection::answer::{ProbeOutcome, Step};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// How long the answers that are still due may delay the end of a session. The server may hang.
const GOODBYE_MAX: Duration = Duration::from_millis(50);

type Connection = Pin<Box<dyn Future<Output = Result<(), tokio_postgres::Error>> + Send>>;

/// Must be dropped after the connection's client, which makes the connection send `Terminate`.
#[derive(derive_more::Debug)]
#[debug("Driver")]
pub(super) struct Driver {
    /// Empty once the connection has ended.
    connection: Arc<Mutex<Option<Connection>>>,
    _dropped: oneshot::Sender<()>,
}

impl Driver {
    /// Also returns a channel that holds the reason for the connection's end, once it has ended.
    pub(super) fn start(connection: Connection) -> (Self, watch::Receiver<Option<LinkError>>) {
        let (connection, (reason, end)) = (Arc::new(Mutex::new(Some(connection))), watch::channel(None));
        let (shared, (_dropped, dropped)) = (Arc::clone(&connection), oneshot::channel());
        tokio::spawn(async move {
            let mut running = poll_fn(|cx| poll(&shared, cx));
            tokio::select! {
                           why = &mut running => drop(reason.send_replace(Some(why))),
                           _ = dropped => {
            drop(reason);
            let _closed_in_any_case = tokio::time::timeout(GOODBYE_MAX, running).await;
            }
                       }
        });
        (Self { connection, _dropped }, end)
    }
}

impl Drop for Driver {
    /// A command may exit before the task runs again.
    fn drop(&mut self) {
        let _left_to_the_task = poll(&self.connection, &mut Context::from_waker(Waker::noop()));
    }
}

fn poll(connection: &Mutex<Option<Connection>>, cx: &mut Context<'_>) -> Poll<LinkError> {
    let mut connection = connection.lock().unwrap_or_else(PoisonError::into_inner);
    let ended = std::task::ready!(connection.as_mut().map_or(Poll::Ready(Ok(())), |it| it.as_mut().poll(cx)));
    *connection = None;
    Poll::Ready(match ended {
        Ok(()) => LinkError::new(ProbeOutcome::Closed, "closed"),
        Err(why) => LinkError::of(&why, Step::Query),
    })
}
