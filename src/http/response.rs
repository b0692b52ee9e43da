//! Builds the responses.

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::StatusCode;
use hyper::body::Bytes;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use std::convert::Infallible;

pub(super) type Body = UnsyncBoxBody<Bytes, Infallible>;
pub(super) type Response = hyper::Response<Body>;

/// Returns a response that no client may cache or interpret as another type.
pub(super) fn streamed(status: StatusCode, content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

pub(super) fn complete(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    streamed(status, content_type, Full::new(body.into()).boxed_unsync())
}

/// Returns one sentence as plain text.
pub(super) fn text(status: StatusCode, sentence: &str) -> Response {
    complete(status, "text/plain; charset=utf-8", format!("{sentence}\n"))
}

pub(super) fn json(status: StatusCode, value: &serde_json::Value) -> Response {
    complete(status, "application/json", value.to_string())
}

/// Returns JSON with the spaces that Python writes, because scripts search Patroni's bodies for text such as `"role": "primary"`.
pub(super) fn spaced_json(status: StatusCode, value: &serde_json::Value) -> Response {
    complete(status, "application/json", spaced(value))
}

fn spaced(value: &serde_json::Value) -> String {
    use serde_json::Value;
    let member =
        |(key, value): (&String, &Value)| format!("{}: {}", Value::from(key.as_str()), spaced(value));
    match value {
        Value::Array(items) => format!("[{}]", items.iter().map(spaced).collect::<Vec<_>>().join(", ")),
        Value::Object(members) => {
            format!("{{{}}}", members.iter().map(member).collect::<Vec<_>>().join(", "))
        }
        scalar => scalar.to_string(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn spaces_follow_only_the_separators() {
        let value = serde_json::json!({"a\"": [1, {"b": "c,d:e"}], "role": "primary"});
        assert_eq!(super::spaced(&value), r#"{"a\"": [1, {"b": "c,d:e"}], "role": "primary"}"#);
    }
}
