//! A reverse proxy that serves one member under a prefix, requires a password, and can disturb the event stream.

use serde_json::Value;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// `viewer:secret` in Base64.
const CREDENTIALS: &str = "dmlld2VyOnNlY3JldA==";

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Mode {
    Forwarding,
    /// Connections stay open, but carry nothing.
    Silent,
    /// Connections are closed, and new ones get status 502.
    Failing,
    /// The event stream carries this state instead of the server's.
    Showing(Value),
}

pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    mode: Arc<Mutex<Mode>>,
}

impl Proxy {
    pub(super) fn start(server: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, mode) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(Mode::Forwarding)));
        let shared = Arc::clone(&mode);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (server, mode) = (server.clone(), Arc::clone(&shared));
                // A connection ends with an error when the browser closes it.
                std::thread::spawn(move || forward(client, &server, &mode));
            }
        });
        Self { address, mode }
    }

    pub(super) fn set(&self, mode: Mode) {
        *self.mode.lock().unwrap() = mode;
    }
}

fn forward(mut client: TcpStream, server: &str, mode: &Mutex<Mode>) -> io::Result<()> {
    let mode = || mode.lock().unwrap().clone();
    let lines = BufReader::new(&client).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let path = head.first().and_then(|line| line.strip_prefix("GET /db")?.split(' ').next());
    let refusal = match path {
        None => "404 Not Found",
        _ if mode() == Mode::Failing => "502 Bad Gateway",
        _ if !head.iter().any(|line| line.ends_with(CREDENTIALS)) => {
            "401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"db\""
        }
        _ => "",
    };
    let Some(path) = path.filter(|_| refusal.is_empty()) else {
        return write!(client, "HTTP/1.0 {refusal}\r\nContent-Length: 0\r\n\r\n");
    };
    // Like nginx by default, the proxy speaks HTTP/1.0 to the server.
    let headers: Vec<&str> =
        head[1..].iter().map(String::as_str).filter(|line| !line.starts_with("Connection:")).collect();
    let mut server = TcpStream::connect(server)?;
    server.write_all(format!("GET {path} HTTP/1.0\r\n{}\r\n\r\n", headers.join("\r\n")).as_bytes())?;
    if path != "/ui/events" {
        return io::copy(&mut server, &mut client).map(drop);
    }
    let mut server = BufReader::new(server);
    let mut line = String::new();
    while server.read_line(&mut line)? > 0 {
        match mode() {
            Mode::Failing => break,
            Mode::Silent if line.starts_with("data:") => {}
            Mode::Showing(state) if line.contains("\"status\":") => writeln!(client, "data: {state}")?,
            _ => client.write_all(line.as_bytes())?,
        }
        line.clear();
    }
    Ok(())
}
