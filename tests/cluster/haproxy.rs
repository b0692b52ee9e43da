//! The output of `pgfo haproxy` in a real HAProxy, and the connection strings. The members are stand-ins, so that the test decides
//! when each health check passes. `clients` has the test with a real cluster.

use crate::support::{self, tools, within};
use pgfo_lab::testbed::vip::{CLIENT, VIP_V4, VipNetwork};
use pgfo_lab::testbed::watcher::Watcher;
use pgfo_lab::testbed::{Sandbox, SandboxOptions, Service, proxies};
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A member whose PostgreSQL sends the member's name, and keeps the connection open.
struct StandIn {
    postgres: u16,
    http: u16,
    /// The only path that passes.
    passes: Arc<Mutex<&'static str>>,
}

impl StandIn {
    fn start(name: u8, passes: &'static str) -> Self {
        let [postgres, http] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let port = |listener: &TcpListener| listener.local_addr().unwrap().port();
        let made =
            Self { postgres: port(&postgres), http: port(&http), passes: Arc::new(Mutex::new(passes)) };
        std::thread::spawn(move || {
            let mut open = Vec::new();
            for mut stream in postgres.incoming().flatten() {
                open.extend(stream.write_all(&[name]).map(|()| stream));
            }
        });
        let passes = Arc::clone(&made.passes);
        std::thread::spawn(move || {
            for mut stream in http.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let request: String = lines.take_while(|line| !line.is_empty()).collect();
                let is_passing = request.split(' ').nth(1) == Some(*passes.lock().unwrap());
                // HAProxy may have given up this check, and repeats it.
                let _closed = stream.write_all(if is_passing {
                    b"HTTP/1.0 200 \r\n\r\n"
                } else {
                    b"HTTP/1.0 503 \r\n\r\n"
                });
            }
        });
        made
    }

    fn pass(&self, path: &'static str) {
        *self.passes.lock().unwrap() = path;
    }
}

/// Writes the configuration of the witness `w` for data members `a`, `b` and so on with these connection strings.
fn configure(sandbox: &Sandbox, conninfos: &[String], more: &str) -> PathBuf {
    let root = sandbox.root().display();
    let mut text = format!(
        "[cluster]\nname = \"main\"\n[node]\nname = \"w\"\nrun_directory = \"{root}/run\"\n[log]\ndirectory = \"{root}/log\"\n\
         {more}\n[[member]]\nname = \"w\"\naddress = \"127.0.0.1:7000\"\nrole = \"witness\"\n"
    );
    for ((name, port), conninfo) in ('a'..).zip(7001..).zip(conninfos) {
        text += &format!(
            "[[member]]\nname = \"{name}\"\naddress = \"127.0.0.1:{port}\"\nconninfo = \"{conninfo}\"\n"
        );
    }
    let path = sandbox.root().join("pgfo.toml");
    sandbox.write(&path, &text).unwrap();
    path
}

/// Runs pgfo, and returns its exit code, its output and its errors.
fn pgfo(config: &std::path::Path, arguments: &str) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    let output = command.args(arguments.split_whitespace()).arg("--config").arg(config).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    stream
}

/// Returns the next byte, or `None` if the connection was closed.
fn next(mut stream: &TcpStream) -> Option<u8> {
    let mut byte = [0];
    match stream.read(&mut byte) {
        Err(why) if why.kind() == ErrorKind::ConnectionReset => None,
        read => (read.unwrap() == 1).then_some(byte[0]),
    }
}

fn await_said(haproxy: &Service, words: &[&str]) {
    let missing = || {
        words.iter().find(|it| !haproxy.output().contains(**it)).map_or(Ok(()), |it| Err((*it).to_owned()))
    };
    haproxy.wait_until("HAProxy to report its servers", within(10), missing).unwrap();
}

#[test]
fn a_connection_waits_for_the_next_primary_and_reads_fall_back_to_it() {
    const STANDBY: &str = "/replica?lag=16777216";
    let sandbox = Sandbox::new(&SandboxOptions::default()).unwrap();
    let (a, b) = (StandIn::start(b'a', "/primary"), StandIn::start(b'b', STANDBY));
    let config = configure(&sandbox, &[&a, &b].map(|it| format!("host=127.0.0.1 port={}", it.postgres)), "");
    let (code, text, errors) = pgfo(&config, "haproxy");
    assert_eq!((code, text.as_str()), (7, ""), "{errors}");

    let (read_write, read_only) = (sandbox.port().unwrap(), sandbox.port().unwrap());
    let arguments = format!(
        "haproxy --bind 127.0.0.1 --read-write-port {read_write} --read-only-port {read_only} --max-lag 16MB \
         --http-url a=http://127.0.0.1:{} --http-url b=http://127.0.0.1:{}",
        a.http, b.http
    );
    let (code, text, errors) = pgfo(&config, &arguments);
    assert_eq!(code, 0, "{errors}");
    let haproxy = proxies::haproxy_with(&sandbox, "haproxy", &text).unwrap();
    await_said(&haproxy, &["read-write/b is DOWN", "read-only/a is DOWN", "read-only/primary:b is DOWN"]);
    let (writer, reader) = (connect(read_write), connect(read_only));
    assert_eq!([&writer, &reader].map(next), [Some(b'a'), Some(b'b')]);

    a.pass("");
    assert_eq!(next(&writer), None, "HAProxy closes the sessions of a former primary");
    let waiting = connect(read_write);
    b.pass("");
    assert_eq!(next(&reader), None);
    b.pass("/primary");
    assert_eq!(next(&waiting), Some(b'b'));
    assert_eq!(next(&connect(read_only)), Some(b'b'));
    a.pass(STANDBY);
    await_said(&haproxy, &["read-only/a is UP"]);
    assert_eq!(next(&connect(read_only)), Some(b'a'));
}

#[test]
fn haproxy_accepts_ipv6_tls_and_a_name_that_does_not_resolve() {
    let sandbox = Sandbox::new(&SandboxOptions::default()).unwrap();
    // The resolver rejects a label of this length without asking a server.
    let name = "n".repeat(64);
    let config = configure(&sandbox, &["host=::1 port=5433".to_owned(), format!("host={name}")], "");
    let authority = sandbox.directory("my authority").unwrap();
    let mut create = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    assert!(
        create
            .args(["cert", "ca", "--cluster", "main", "--out"])
            .arg(&authority)
            .output()
            .unwrap()
            .status
            .success()
    );
    let urls = format!("haproxy --http-url a=https://[fd00::1]:8443 --http-url b=https://{name}:8008");
    let verified = format!("--ca-file={}", authority.join("ca.crt").display());
    for more in [&[][..], &[&verified, "--standbys-only", "--bind=::1", "--connect-timeout=2s"]] {
        let mut print = Command::new(env!("CARGO_BIN_EXE_pgfo"));
        let printed = print.args(urls.split(' ')).args(more).arg("--config").arg(&config).output().unwrap();
        let text = String::from_utf8(printed.stdout).unwrap();
        assert!(
            text.contains("server a [::1]:5433 check port 8443 addr [fd00::1] check-ssl verify"),
            "{:?}",
            printed.stderr
        );
        assert_eq!(text.contains("verify required"), !more.is_empty());
        assert_eq!(text.contains("backup track"), more.is_empty());
        assert_eq!(text.contains("bind [::]:5000 v4v6"), more.is_empty());
        let file = sandbox.root().join("haproxy.cfg");
        sandbox.write(&file, &text).unwrap();
        let checked = Command::new(tools::program("haproxy")).args(["-c", "-f"]).arg(&file).output().unwrap();
        let said = String::from_utf8_lossy(&checked.stderr);
        let is_expected =
            |line: &str| !line.contains("[WARNING]") || line.contains("could not resolve address");
        assert!(checked.status.success() && said.lines().all(is_expected), "{said}");
    }
    for (arguments, words) in [
        ("--http-url w=http://127.0.0.1:1", "no data member"),
        ("--http-url a=127.0.0.1:1", "MEMBER=http://HOST:PORT"),
        ("--read-only-port 5000", "must differ"),
    ] {
        let (code, text, errors) = pgfo(&config, &format!("haproxy {arguments}"));
        assert!(code == 2 && text.is_empty() && errors.contains(words), "{arguments}: {errors}");
    }
}

#[test]
fn a_connection_string_lists_every_data_member_and_no_credentials() {
    let sandbox = Sandbox::new(&SandboxOptions::default()).unwrap();
    let conninfos = ["host=db1 user=pgfo password=secret", "host=fd00::2 port=5433"].map(str::to_owned);
    let config = configure(&sandbox, &conninfos, "");
    let (code, text, errors) = pgfo(&config, "status --connection-string");
    assert_eq!(code, 0, "{errors}");
    assert!(text.starts_with("host=db1,fd00::2 port=5432,5433 target_session_attrs=read-write "), "{text}");
    let all = pgfo(&config, "status --connection-string --json").1;
    assert!(!all.contains("pgfo") && !all.contains("secret"), "{all}");
    let all: serde_json::Value = serde_json::from_str(&all).unwrap();
    assert_eq!(all["libpq"], text.trim());
    let jdbc = pgfo(&config, "status --connection-string jdbc").1;
    assert_eq!(all["jdbc"], jdbc.trim());
    assert!(
        jdbc.starts_with("jdbc:postgresql://db1:5432,[fd00::2]:5433/?targetServerType=primary&"),
        "{jdbc}"
    );

    let config = configure(&sandbox, &conninfos, "[vip]\naddress = \"10.0.0.100/24\"");
    let (_, text, errors) = pgfo(&config, "status --connection-string");
    assert!(
        text.starts_with("host=10.0.0.100,10.0.0.100,db1,fd00::2 port=5432,5433,5432,5433 "),
        "{text}{errors}"
    );
}

#[test]
fn the_strings_of_the_preset_fast_keep_a_long_query_and_a_blocked_bulk_load() {
    let cluster = support::cluster().data(1).build().unwrap();
    let (sandbox, node) = (cluster.sandbox(), cluster.node("node1"));
    let server = format!("host=127.0.0.1 port={}", node.postgres_port().unwrap());
    let config = configure(sandbox, &[server.clone(), server], "[timing]\npreset = \"fast\"");
    let psql = |format: &str, command: &str| {
        let (code, string, errors) = pgfo(&config, &format!("status --connection-string {format}"));
        assert_eq!(code, 0, "{errors}");
        let string = format!("{} user=pgfo dbname=postgres", string.trim());
        sandbox.run(None, "psql", |psql| _ = psql.args(["-X", &string, "-c", command]))
    };
    psql("libpq", "SELECT pg_sleep(3)").unwrap();

    // The server reads nothing for 4 s after the first row, as if it waited for a lock.
    node.query("CREATE TABLE loaded (n int CHECK (n > 1 OR pg_sleep(4) IS NOT NULL), filler text)").unwrap();
    let copy = format!("\\copy loaded FROM PROGRAM 'seq -f %g,{} 100000' csv", "x".repeat(300));
    psql("bulk", &copy).unwrap();
    assert!(psql("libpq", &copy).is_err(), "docs/connecting.md describes a limit that no longer exists");
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn sessions_survive_a_stall_that_the_preset_tolerates() {
    let cluster = support::cluster_with_daemons().data(2).witness(1).vip(VIP_V4).http().build().unwrap();
    let network = VipNetwork::start(&cluster).unwrap();
    let primary = cluster.node("node1");
    cluster.wait_healthy(within(60)).unwrap();
    primary.query(Watcher::TABLE).unwrap();
    let string = pgfo(&primary.config_file(), "status --connection-string").1;
    let start = || {
        let (proxy, _) = proxies::haproxy(&cluster, primary)?;
        let ways =
            [("string", string.trim().to_owned()), ("proxy", format!("host=127.0.0.1 port={}", proxy.port))];
        let mut watchers = Vec::new();
        for ((way, conninfo), sleep_ms) in ways.iter().flat_map(|way| [(way, 0), (way, 1500)]) {
            let conninfo = format!("{conninfo} user=postgres dbname=postgres");
            watchers.push(Watcher::start(
                &cluster,
                &format!("{way}{sleep_ms}"),
                &conninfo,
                Duration::from_millis(sleep_ms),
            )?);
        }
        Ok((proxy, watchers))
    };
    let (_proxy, watchers) = network.on_client(start).unwrap();
    watchers.iter().for_each(|watcher| _ = watcher.await_commit(|_| true, within(30)).unwrap());
    let sessions = "FROM pg_stat_activity WHERE application_name = 'psql'";
    let pids = || primary.query_one(&format!("SELECT array_agg(pid ORDER BY pid) {sessions}")).unwrap();
    let before = pids();
    for _ in 0..5 {
        // The default preset tolerates 2.4 s. The two commands take some of that time.
        network.ip(CLIENT, "link set node1 nomaster").unwrap();
        std::thread::sleep(Duration::from_millis(2300));
        network.ip(CLIENT, &format!("link set node1 master {CLIENT}")).unwrap();
        let now = primary.query_one("SELECT now()").unwrap();
        let resumed = format!("SELECT count(*) {sessions} AND query_start > '{now}'::timestamptz + '2 s'");
        let seen = || {
            primary
                .query_one(&resumed)
                .map_err(|why| why.to_string())
                .and_then(|n| if n == "4" { Ok(()) } else { Err(n) })
        };
        cluster.wait_until("the clients to resume", within(10), seen).unwrap();
        assert_eq!(pids(), before);
    }
}
