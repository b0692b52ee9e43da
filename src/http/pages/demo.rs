//! The server of `pgfo demo --web`. It belongs to no member, so its address outlasts every cluster and every fault of the demo.

use super::events::{self, Frame};
use super::{assets, report};
use crate::response::{self, Response};
use hyper::StatusCode;
use hyper::body::Bytes;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use pgfo_api::incidents::IncidentHistory;
use pgfo_api::monitoring::Monitoring;
use pgfo_config::Config;
use pgfo_system::control::{AsyncRequest, CONTROL_SOCKET, Request};
use serde::Serialize;
use serde_json::json;
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// What the viewer sees.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Scene {
    /// The act.
    pub title: String,
    /// What is happening, or will happen next.
    pub caption: String,
    /// The reports of the finished acts.
    pub reports: Vec<SceneReport>,
    /// The member whose view is shown, if a cluster is running.
    #[serde(skip)]
    pub member: Option<Config>,
    /// Each event stream holds a reference.
    #[serde(skip)]
    viewers: Arc<()>,
}

/// The incident report of one act.
#[derive(Clone, Debug, Serialize)]
pub struct SceneReport {
    pub title: String,
    #[serde(skip)]
    pub html: Bytes,
}

/// A running server on a loopback port. It stops when it is dropped.
#[derive(Debug)]
pub struct DemoServer {
    address: SocketAddr,
    scene: watch::Sender<Scene>,
}

impl DemoServer {
    pub fn start() -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let address = listener.local_addr()?;
        let (scene, mut shown) = watch::channel(Scene::default());
        std::thread::Builder::new().name("demo-web".to_owned()).spawn(move || {
            LocalSet::new().block_on(&runtime, async {
                spawn_local(accept(listener, shown.clone()));
                while shown.changed().await.is_ok() {}
            });
        })?;
        Ok(Self { address, scene })
    }

    pub fn url(&self) -> String {
        format!("http://{}/ui/", self.address)
    }

    /// Returns whether a browser has the page open.
    pub fn is_watched(&self) -> bool {
        Arc::strong_count(&self.scene.borrow().viewers) > 1
    }

    pub fn show(&self, change: impl FnOnce(&mut Scene)) {
        self.scene.send_modify(change);
    }
}

async fn accept(listener: TcpListener, scene: watch::Receiver<Scene>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let scene = scene.clone();
        let service = service_fn(move |request: hyper::Request<_>| {
            let scene = scene.clone();
            async move { Ok::<_, Infallible>(respond(scene, &request.into_parts().0).await) }
        });
        spawn_local(
            http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service),
        );
    }
}

async fn respond(scene: watch::Receiver<Scene>, request: &Parts) -> Response {
    let member = scene.borrow().member.clone();
    let found = match (request.uri.path(), member) {
        ("/", _) => Some(assets::redirect()),
        ("/ui/events", _) => {
            let viewer = Arc::clone(&scene.borrow().viewers);
            Some(events::stream(async move || {
                let _viewer = &viewer;
                let shown = scene.borrow().clone();
                frame(&shown).await
            }))
        }
        ("/ui/report", Some(member)) => {
            Some(report::respond(&member.node.run_directory.join(CONTROL_SOCKET), request).await)
        }
        (path, _) => match path
            .strip_prefix("/ui/act-")
            .and_then(|at| at.parse::<usize>().ok()?.checked_sub(1))
        {
            Some(at) => scene.borrow().reports.get(at).map(|report| report::document(report.html.clone())),
            None => assets::respond(path),
        },
    };
    found.unwrap_or_else(|| {
        response::text(StatusCode::NOT_FOUND, "The demo has no such page. Go back to /ui/.")
    })
}

async fn frame(scene: &Scene) -> Frame {
    let mut frame = match &scene.member {
        Some(member) => Frame::of(
            &pgfo_host::http_settings::ServerSettings::of(member),
            monitoring(member).await.as_ref(),
        ),
        None => Frame { state: json!({}), history: Some(IncidentHistory::default()) },
    };
    frame.state["demo"] = json!(scene);
    frame
}

async fn monitoring(member: &Config) -> Result<Monitoring, String> {
    let socket = member.node.run_directory.join(CONTROL_SOCKET);
    let asked = async {
        let answer = timeout(ANSWER_TIMEOUT, AsyncRequest::call(&socket, &Request::Monitoring)).await??;
        anyhow::Ok(serde_json::from_value(answer)?)
    };
    asked.await.map_err(|why| format!("The daemon of {} is unavailable: {why}.", member.node.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpStream;

    fn get(server: &DemoServer, path: &str) -> impl Iterator<Item = String> + use<> {
        let mut stream = TcpStream::connect(server.address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        BufReader::new(stream).lines().map(Result::unwrap)
    }

    #[test]
    fn one_stream_follows_the_acts_and_the_reports_outlast_them() {
        let server = DemoServer::start().unwrap();
        assert!(get(&server, "/ui/").any(|line| line.contains("main.js")));
        assert!(!server.is_watched(), "only an event stream counts as a viewer");
        let mut events = get(&server, "/ui/events");
        for title in ["Act 1", "Act 2"] {
            server.show(|scene| title.clone_into(&mut scene.title));
            assert!(events.by_ref().take(100).any(|line| line.contains(title)));
            assert!(server.is_watched());
        }
        server.show(|scene| scene.reports.push(SceneReport { title: String::new(), html: "first".into() }));
        assert_eq!(get(&server, "/ui/act-1").last().unwrap(), "first");
        assert!(get(&server, "/ui/act-2").next().unwrap().contains("404"));
    }
}
