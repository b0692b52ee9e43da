//! Changes how and when the WAL receiver logs in. Only the controller may change `primary_conninfo`, because a
//! write from elsewhere could undo a freeze (E2).

use super::PostgresController;
use super::operations::QUERY_TIMEOUT;
use crate::watches::receiver::RetryStreaming;
use actix::prelude::*;
use std::path::PathBuf;
use tokio::sync::oneshot;

/// Removes the password of `role` from `primary_conninfo`. `reply` is dropped if another operation takes precedence.
#[derive(Message)]
#[rtype(result = "()")]
pub struct UsePassfile {
    pub role: String,
    pub passfile: PathBuf,
    /// Receives `primary_conninfo` without a password, if it logs in as that role.
    pub reply: oneshot::Sender<Result<Option<String>, String>>,
}

impl Handler<UsePassfile> for PostgresController {
    type Result = ();

    fn handle(&mut self, UsePassfile { role, passfile, reply }: UsePassfile, _: &mut Context<Self>) {
        self.begin_if_free(|tools| async move {
            let mut session = tools.session.lock().await;
            let outcome = session.use_passfile(&role, &passfile, tools.until(QUERY_TIMEOUT)).await;
            // The sender may have stopped waiting.
            _ = reply.send(outcome.map_err(|why| why.to_string()));
        });
    }
}

/// Replaces `primary_conninfo` if it is still `before`, unless another operation takes precedence.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReplaceReceiver {
    pub before: String,
    pub after: String,
}

impl Handler<ReplaceReceiver> for PostgresController {
    type Result = ();

    fn handle(&mut self, ReplaceReceiver { before, after }: ReplaceReceiver, _: &mut Context<Self>) {
        self.begin_if_free(|tools| async move {
            let mut session = tools.session.lock().await;
            match session.replace_receiver(&before, &after, tools.until(QUERY_TIMEOUT)).await {
                Ok(false) => {}
                Ok(true) => slog::info!(tools.logger, "changed channel_binding in primary_conninfo"),
                Err(why) => {
                    slog::warn!(tools.logger, "could not change channel_binding in primary_conninfo"; "why" => %why);
                }
            }
        });
    }
}

impl Handler<RetryStreaming> for PostgresController {
    type Result = ();

    fn handle(&mut self, _: RetryStreaming, _: &mut Context<Self>) {
        self.begin_if_free(|tools| async move {
            if let Err(why) = tools.session.lock().await.retry_streaming(tools.until(QUERY_TIMEOUT)).await {
                slog::info!(tools.logger, "the standby reconnects to the restarted primary by itself"; "why" => %why);
            }
        });
    }
}
