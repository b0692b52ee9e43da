//! `pgfo haproxy`: asks each data member for its HTTP server, and prints a configuration for HAProxy.

mod text;

use super::call::call;
use super::member_hosts::{MemberHost, MemberHosts, PORT};
use super::servers::{self, Server};
use super::{Target, load, pipe};
use anyhow::Context as _;
use pgfo_api::call::CallError;
use pgfo_api::http_endpoint::{FindHttp, HttpEndpoint};
use pgfo_config::{Config, HTTP_PORT, PeerAddress, Placement, Preset};
use pgfo_host::exit::{Exit, Refusal};
use std::io::Write as _;
use std::time::Duration;
use text::{Checked, Options};

/// A daemon answers from memory.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The highest rank of a cluster whose default ports stay below those of PostgreSQL.
const RANK_MAX: u16 = 200;

/// Arguments of `pgfo haproxy`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 printed; 5 a data member has no HTTP server that HAProxy could reach; 7 a daemon is \
                  unreachable."
)]
pub struct HaproxyArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    options: Options,
    /// Uses this HTTP server for a member instead of asking its daemon, as in node2=https://10.0.0.2:8008. Can be repeated.
    #[arg(long, value_name = "MEMBER=URL", value_parser = member_url)]
    http_url: Vec<(String, HttpEndpoint)>,
    /// Takes the data members from this list of `pgfo supervise`, with the ports 5432 and 8008, and asks no daemon.
    #[arg(long, value_name = "LIST", conflicts_with_all = ["http_url", "config"])]
    members: Option<MemberHosts>,
    /// With --members: the timing preset of the cluster.
    #[arg(long, value_name = "default|fast|tolerant|STALL", requires = "members")]
    timing: Option<Preset>,
}

/// Prints the configuration, or nothing if HAProxy could not find every possible primary with it.
pub fn run(args: &HaproxyArgs) -> anyhow::Result<Exit> {
    if let Some(hosts) = &args.members {
        let members = hosts.0.iter().map(supervised).collect::<Option<Vec<_>>>().filter(|it| !it.is_empty());
        let stall_ms = args.timing.unwrap_or(Preset::Default).tolerated_stall().as_millis();
        let members = members.context("--members names no member")?;
        write!(
            pipe::stdout(),
            "{}",
            text::configuration("pgfo", &members, stall_ms, ports(&args.options, Some(0))?, &args.options)
        )?;
        return Ok(Exit::Ok);
    }
    let config = load(&args.target.config)?;
    // The first cluster of this host has the usual ports.
    let rank = match config.placement {
        Placement::First => Some(0),
        _ => config
            .this_member()
            .address
            .port()
            .checked_sub(PORT)
            .filter(|rank| (u16::from(Placement::First.config().exists())..=RANK_MAX).contains(rank)),
    };
    let (ports, servers) = (ports(&args.options, rank)?, servers::of(&config)?);
    for (name, _) in &args.http_url {
        let is_known = servers.iter().any(|server| server.member == *name);
        anyhow::ensure!(
            is_known,
            "--http-url names {name:?}, which is no data member; see `pgfo member list`"
        );
    }
    let (mut members, mut exit) = (Vec::new(), Exit::Ok);
    for server in servers {
        let given = args.http_url.iter().rfind(|(name, _)| *name == server.member);
        let answer = match given {
            Some((_, endpoint)) => Ok(Some(endpoint.clone())),
            None => match ask(&config, &server.member) {
                Ok(answer) => answer,
                Err(refusal) => return Ok(refusal.report()),
            },
        };
        match checked(server, answer) {
            Ok(member) => members.push(member),
            Err(refusal) => exit = refusal.report(),
        }
    }
    if exit == Exit::Ok {
        let stall_ms = config.tolerated_stall().as_millis();
        write!(
            pipe::stdout(),
            "{}",
            text::configuration(&config.cluster.name, &members, stall_ms, ports, &args.options)
        )?;
    }
    Ok(exit)
}

/// Returns the read-write port and the read-only port. HAProxy would silently share a port between two clusters, so the defaults follow
/// from the cluster's `rank` on its hosts.
fn ports(options: &Options, rank: Option<u16>) -> anyhow::Result<[u16; 2]> {
    let usual = |first: u16| rank.map(|rank| first + 2 * rank);
    let ports = options.read_write_port.or(usual(5000)).zip(options.read_only_port.or(usual(5001)));
    let (read_write, read_only) =
        ports.context("this host has several clusters: specify --read-write-port and --read-only-port")?;
    anyhow::ensure!(read_write != read_only, "--read-write-port and --read-only-port must differ");
    Ok([read_write, read_only])
}

fn supervised(MemberHost { name, address }: &MemberHost) -> Option<Checked> {
    let server = Server { member: name.clone(), address: servers::address(address.host(), 5432)? };
    Some(Checked {
        server,
        check: servers::address(address.host(), HTTP_PORT)?,
        tls: false,
        is_wildcard: true,
    })
}

type Answer = Result<Option<HttpEndpoint>, CallError>;

fn ask(config: &Config, member: &str) -> Result<Answer, Refusal> {
    call(config, member, &FindHttp {}, REPLY_TIMEOUT)
}

/// Returns how HAProxy checks a member. Without a check, clients could not reach the member after its promotion.
fn checked(server: Server, answer: Answer) -> Result<Checked, Refusal> {
    let name = &server.member;
    let fix = |problem: &str, any: &str| {
        Refusal::refused(format!(
            "{problem}, so HAProxy cannot check it; in pgfo.toml on {name}, set `listen` in the section [http] to an address \
             that HAProxy reaches, such as \"{any}:8008\", and run `pgfo reload --on {name}` there"
        ))
    };
    let any = if server.address.host().contains(':') { "[::]" } else { "0.0.0.0" };
    let http = match answer {
        Ok(None) => return Err(fix(&format!("{name} has no HTTP server"), any)),
        Ok(Some(http)) if http.is_loopback_only => {
            return Err(fix(&format!("the HTTP server of {name} listens only on {}", http.address), any));
        }
        Ok(Some(http)) if http.lacks_ipv6 => {
            return Err(fix(
                &format!("the HTTP server of {name} listens only on IPv4, not on {}", http.address),
                "[::]",
            ));
        }
        Ok(Some(http)) => http,
        Err(why) => {
            let why = format!(
                "could not ask {name} for its HTTP server: {why}; start that daemon, or pass --http-url {name}=http://HOST:PORT"
            );
            return Err(Refusal { exit: Exit::Unreachable, why });
        }
    };
    let invalid = |why| Refusal::refused(format!("the HTTP address {:?} of {name} {why}", http.address));
    let check = PeerAddress::parse(&http.address).map_err(invalid)?;
    Ok(Checked { server, check, tls: http.tls, is_wildcard: http.is_wildcard })
}

fn member_url(text: &str) -> Result<(String, HttpEndpoint), String> {
    let expected = || "write MEMBER=http://HOST:PORT or MEMBER=https://HOST:PORT".to_owned();
    let (member, url) = text.split_once('=').ok_or_else(expected)?;
    let (tls, address) = match url.split_once("://") {
        Some(("http", address)) => (false, address),
        Some(("https", address)) => (true, address),
        _ => return Err(expected()),
    };
    let address = PeerAddress::parse(address.trim_end_matches('/'));
    let address = address.map_err(|why| format!("the URL {why}; {}", expected()))?.to_string();
    Ok((
        member.to_owned(),
        HttpEndpoint { address, tls, is_wildcard: false, is_loopback_only: false, lacks_ipv6: false },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_haproxy_cannot_check_is_refused_with_a_remedy() {
        let server =
            Server { member: "db2".to_owned(), address: PeerAddress::parse("10.0.0.2:5432").unwrap() };
        let (_, local) = member_url("db2=http://127.0.0.1:8008/").unwrap();
        assert!(checked(server.clone(), Ok(Some(local.clone()))).is_ok());
        let hidden = HttpEndpoint { is_loopback_only: true, ..local.clone() };
        let ipv4 = HttpEndpoint { lacks_ipv6: true, ..local.clone() };
        let forged = HttpEndpoint { address: "db2\n  lua-load x:1".to_owned(), ..local };
        for (answer, exit, words) in [
            (Ok(None), Exit::Refused, "in pgfo.toml on db2, set `listen`"),
            (Ok(Some(hidden)), Exit::Refused, "listens only on 127.0.0.1:8008"),
            (Ok(Some(ipv4)), Exit::Refused, "such as \"[::]:8008\""),
            (Ok(Some(forged)), Exit::Refused, "the HTTP address"),
            (Err(CallError::Unreachable), Exit::Unreachable, "--http-url db2="),
        ] {
            let refusal = checked(server.clone(), answer).unwrap_err();
            assert!(refusal.exit == exit && refusal.why.contains(words), "{refusal:?}");
        }
    }
}
