//! The example hook that the packages install for webhooks, with the real `curl` and `jq`.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::Command;

const WEBHOOK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/contrib/hooks/webhook");

fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", "/usr/bin:/bin");
    command
}

#[test]
fn the_webhook_example_posts_the_event_and_fails_with_the_server() {
    // Without these programs, the server below would wait for a request for ever.
    for program in ["curl", "jq"] {
        assert!(command(program).arg("--version").output().is_ok(), "{program} is missing: run `make setup`");
    }
    let (dir, listener) = (tempfile::tempdir().unwrap(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let event = r#"{"cluster":"c","message":"\"$(exit)\""}"#;
    std::fs::write(dir.path().join("event"), event).unwrap();
    std::fs::write(
        dir.path().join("options"),
        format!("url = \"http://{}/s3cret\"", listener.local_addr().unwrap()),
    )
    .unwrap();
    let cases =
        [(&["options"][..], event, 200), (&["--text", "options"], r#"{"text":"pgfo c: \"$(exit)\""}"#, 403)];
    for (arguments, body, status) in cases {
        let input = std::fs::File::open(dir.path().join("event")).unwrap();
        let mut webhook = command(WEBHOOK).current_dir(&dir).args(arguments).stdin(input).spawn().unwrap();
        let mut request = BufReader::new(listener.accept().unwrap().0);
        let head: Vec<String> =
            request.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        assert_eq!(head[0], "POST /s3cret HTTP/1.1");
        assert_eq!(request.by_ref().lines().next().unwrap().unwrap(), body);
        write!(request.get_mut(), "HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n").unwrap();
        assert_eq!(webhook.wait().unwrap().success(), status == 200);
    }
}
