//! A blocking HTTP client for the members' servers. It speaks HTTP/1.0, so that a response ends with its connection.

use super::within;
use pgfo_lab::testbed::{Cluster, Node};
use serde_json::Value;
use std::io::{self, BufRead as _, Read, Write};
use std::time::Duration;

/// How long a server may take to respond on a loaded machine.
const RESPONSE_WITHIN: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The header lines, with their names in lower case.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|why| panic!("{why}: {self:?}"))
    }
}

/// Sends one request over any stream. `headers` are lines such as `Accept: text/html`.
pub(crate) fn exchange(
    mut stream: impl Read + Write,
    method: &str,
    path: &str,
    headers: &[&str],
) -> io::Result<Response> {
    let headers = headers.iter().flat_map(|line| [line, "\r\n"]).collect::<String>();
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n").as_bytes())?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, format!("not an HTTP response: {text:?}"));
    let (head, body) = text.split_once("\r\n\r\n").ok_or_else(invalid)?;
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).ok_or_else(invalid)?;
    let lines = head.lines().skip(1).filter_map(|line| line.split_once(':'));
    let headers = lines.map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned())).collect();
    Ok(Response { status, headers, body: body.to_owned() })
}

/// Sends one request to a member, also if that member is cut off from the others.
pub(crate) fn request(node: &Node, method: &str, path: &str, headers: &[&str]) -> io::Result<Response> {
    let stream = node.connect_http()?;
    stream.set_read_timeout(Some(RESPONSE_WITHIN))?;
    exchange(stream, method, path, headers)
}

pub(crate) fn get(node: &Node, path: &str) -> io::Result<Response> {
    request(node, "GET", path, &[])
}

/// Returns the state that a member sends to its live page now.
pub(crate) fn page_state(node: &Node) -> Value {
    let mut stream = node.connect_http().unwrap();
    stream.set_read_timeout(Some(RESPONSE_WITHIN)).unwrap();
    stream.write_all(b"GET /ui/events HTTP/1.0\r\n\r\n").unwrap();
    let mut lines =
        io::BufReader::new(stream).lines().map(Result::unwrap).skip_while(|it| it != "event: state");
    serde_json::from_str(lines.nth(1).unwrap().trim_start_matches("data: ")).unwrap()
}

/// Waits until a GET of `path` has the status code `status`, and returns that response.
pub(crate) fn wait_status(cluster: &Cluster, node: &Node, path: &str, status: u16) -> Response {
    let what = format!("{} to answer {path} with {status}", node.name());
    let answered = cluster.wait_until(&what, within(20), || match get(node, path) {
        Ok(response) if response.status == status => Ok(response),
        other => Err(format!("{other:?}")),
    });
    answered.unwrap()
}
