//! Accepts the connections.

use super::routes;
use super::source::Source;
use crate::config::Config;
use crate::control::Subscriber;
use crate::subscription;
use anyhow::Context as _;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::rc::Rc;
use tokio::net::TcpListener;
use tokio::task::{LocalSet, spawn_local};

/// Serves `[http]` until the process is terminated.
pub fn run(config: Config) -> anyhow::Result<()> {
    let listen = config.http.as_ref().context("http.listen is not set")?.listen;
    crate::os::go_to_root_directory().context("could not change to the root directory")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        let listener =
            TcpListener::bind(listen).await.with_context(|| format!("could not listen on {listen}"))?;
        let source = Rc::new(Source::new(config));
        let follower = Rc::clone(&source);
        spawn_local(async move {
            subscription::follow(&follower.control_socket(), Subscriber::Http, &follower.role).await
        });
        loop {
            let (stream, _) = listener.accept().await?;
            let source = Rc::clone(&source);
            let service = service_fn(move |request: hyper::Request<_>| {
                let source = Rc::clone(&source);
                async move { Ok::<_, Infallible>(routes::respond(&source, &request.into_parts().0).await) }
            });
            spawn_local(
                http1::Builder::new()
                    .timer(TokioTimer::new())
                    .serve_connection(TokioIo::new(stream), service),
            );
        }
    })
}
