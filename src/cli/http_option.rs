//! Decides whether a new member gets an HTTP server, and with which settings.

use anyhow::Context as _;
use pgfo_config::{Config, HTTP_PORT, Http, Listen, PeerAddress, Placement};
use pgfo_host::exit::Refusal;
use pgfo_set_up::neighbors::{Neighbors, Resource};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs as _};
use std::path::PathBuf;

/// The option that `pgfo init` and `pgfo join` share.
#[derive(clap::Args, Debug)]
pub(super) struct HttpOption {
    /// Runs the read-only HTTP server for health checks, metrics and the live page, by default on port 8008 of the member's address.
    /// Without this option, `pgfo init` asks, or with --yes assumes no; `pgfo join` takes the primary's settings.
    #[arg(long, value_name = "[IP:]PORT|no", num_args = 0..=1, require_equals = true, default_missing_value = "yes",
        value_parser = Wanted::parse)]
    http: Option<Wanted>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wanted {
    No,
    /// The first port from 8008 on that no other member of this host has.
    Yes,
    Port(u16),
    Address(SocketAddr),
}

impl Wanted {
    fn parse(text: &str) -> Result<Self, String> {
        match (text, text.parse::<u16>(), text.parse::<SocketAddr>()) {
            ("no", ..) => Ok(Self::No),
            ("yes", ..) => Ok(Self::Yes),
            (_, Ok(port @ 1..), _) => Ok(Self::Port(port)),
            (_, _, Ok(address)) if address.port() > 0 => Ok(Self::Address(address)),
            _ => Err("write a port such as 8008, an address such as 10.0.0.1:8008, or no".to_owned()),
        }
    }

    const fn listen(self, usual_port: u16) -> Option<Listen> {
        match self {
            Self::No => None,
            Self::Yes => Some(Listen::Port(usual_port)),
            Self::Port(port) => Some(Listen::Port(port)),
            Self::Address(address) => Some(Listen::Address(address)),
        }
    }
}

impl HttpOption {
    pub(super) const fn is_given(&self) -> bool {
        self.http.is_some()
    }

    /// Refuses a value that contradicts the member's existing file, which a repeated command does not write again.
    pub(super) fn require_same(&self, existing: Option<&Config>) -> Result<(), Refusal> {
        let Some((wanted, config)) = self.http.zip(existing) else { return Ok(()) };
        let present =
            config.http.as_ref().filter(|_| config.placement != Placement::First).map(|it| it.listen.port());
        let value = match wanted.listen(present.unwrap_or(HTTP_PORT)) {
            // Earlier releases wrote a wildcard address for a port.
            Some(Listen::Port(port))
                if config
                    .http
                    .as_ref()
                    .is_some_and(|it| it.listen.port() == port && it.listen.ip().is_unspecified()) =>
            {
                return Ok(());
            }
            listen if listen == config.http.as_ref().map(|http| http.listen) => return Ok(()),
            Some(listen) => listen.to_string(),
            None => String::new(),
        };
        Err(Refusal::refused(format!(
            "{} already exists: run `pgfo set http.listen={value}` instead",
            config.placement.config().display()
        )))
    }

    /// Returns the former failover manager's settings, unless the option contradicts them. That manager still has the port.
    pub(super) fn or_imported(
        &self,
        imported: Option<&Config>,
        otherwise: impl FnOnce() -> Result<Option<Http>, Refusal>,
    ) -> Result<Option<Http>, Refusal> {
        let agrees = |http: &Http| {
            self.http.is_none_or(|it| {
                [Wanted::Port(http.listen.port()), Wanted::Address(http.listen.covering())].contains(&it)
                    || it == Wanted::Yes && http.listen.port() == HTTP_PORT
            })
        };
        imported.and_then(|it| it.http.clone()).filter(agrees).map_or_else(otherwise, |http| Ok(Some(http)))
    }

    /// Returns the settings for the member `name` at `own`. `primary` is the primary's name and section, which the option overrides.
    /// Refuses if the server could not work on this host.
    pub(super) fn settings(
        &self,
        (placement, name): (&Placement, &str),
        own: &PeerAddress,
        primary: Option<(&str, Http)>,
        neighbors: &Neighbors,
    ) -> Result<Option<Http>, Refusal> {
        let own_files = member_files(placement, name);
        let inherited = primary.map(|(primary, http)| adapted(http, primary, &own_files, own));
        let http = match self.http {
            None => inherited,
            Some(wanted) => wanted
                .listen(usual_port(neighbors))
                .map(|listen| Http { listen, ..inherited.unwrap_or(Http::plain(listen)) }),
        };
        let Some(http) = http else { return Ok(None) };
        require_free(http.listen, own, neighbors)?;
        let files = [&http.certificate, &http.key, &http.password_file, &http.token_file];
        let is_missing = |file: &&PathBuf| !file.exists() && !own_files.contains(file);
        let missing: Vec<String> =
            files.into_iter().flatten().filter(is_missing).map(|it| it.display().to_string()).collect();
        if !missing.is_empty() {
            return Err(Refusal::refused(format!(
                "the primary's [http] names files that this host lacks: {}; provide them, readable by postgres, and run this \
                 command again, or pass --http=no and add [http] later",
                missing.join(", ")
            )));
        }
        Ok(Some(http))
    }
}

/// Returns the primary's section with this host's address, and with this member's own certificate if the primary uses its own.
fn adapted(http: Http, primary: &str, own_files: &[PathBuf; 2], own: &PeerAddress) -> Http {
    let ip = match http.listen.ip() {
        ip if ip.is_loopback() || ip == Ipv6Addr::UNSPECIFIED => ip,
        ip if ip.is_unspecified() => wildcard(own),
        _ => addresses(own).into_iter().next().unwrap_or_else(|| wildcard(own)),
    };
    let renamed = |file: PathBuf| {
        // The primary may be the first or a further member of its host.
        let beside = file.parent().map(|tls| tls.with_file_name("pgfo.toml")).unwrap_or_default();
        let mut pairs = member_files(&Placement::of_file(&beside), primary).into_iter().zip(own_files);
        pairs.find(|(theirs, _)| *theirs == file).map_or(file, |(_, own)| own.clone())
    };
    Http {
        listen: match http.listen {
            Listen::Port(_) => http.listen,
            Listen::Address(it) => Listen::Address(SocketAddr::new(ip, it.port())),
        },
        connect_address: None,
        certificate: http.certificate.map(renamed),
        key: http.key.map(renamed),
        ..http
    }
}

fn usual_port(neighbors: &Neighbors) -> u16 {
    neighbors.free_port("0.0.0.0", HTTP_PORT)
}

fn member_files(placement: &Placement, name: &str) -> [PathBuf; 2] {
    ["crt", "key"].map(|extension| placement.tls().join(format!("{name}.{extension}")))
}

/// Returns the addresses by which other hosts reach this one. The commands have already checked that its name resolves.
fn addresses(own: &PeerAddress) -> Vec<IpAddr> {
    let found = (own.host(), 0).to_socket_addrs().into_iter().flatten();
    found.map(|address| address.ip()).filter(|ip| !ip.is_loopback()).collect()
}

/// Returns the address that stands for all addresses of this host. The one of IPv6 includes IPv4, but needs IPv6 in the kernel.
fn wildcard(own: &PeerAddress) -> IpAddr {
    match addresses(own).iter().any(IpAddr::is_ipv6) {
        true => Ipv6Addr::UNSPECIFIED.into(),
        false => Ipv4Addr::UNSPECIFIED.into(),
    }
}

fn require_free(listen: Listen, own: &PeerAddress, neighbors: &Neighbors) -> Result<(), Refusal> {
    let (place, listen) = (described(listen), listen.covering());
    let conflict = neighbors.conflict(&Resource::Port(listen.ip().to_string(), listen.port()));
    let why = match conflict.map_or_else(|| TcpListener::bind(listen).map_err(|why| why.to_string()), Err) {
        Ok(_) if listen.port() == own.port() => "the daemon needs that port".to_owned(),
        Ok(_) if listen.port() < 1024 => "only root may use a port below 1024".to_owned(),
        Ok(_) => return Ok(()),
        Err(why) => why,
    };
    Err(Refusal::refused(format!(
        "the HTTP server cannot listen on {place}: {why}; free the port, choose another one with --http=PORT, or pass --http=no"
    )))
}

fn described(listen: Listen) -> String {
    match listen {
        Listen::Port(port) => format!("port {port} of the member's address"),
        Listen::Address(address) => address.to_string(),
    }
}

/// Returns the line of a plan that states the decision.
pub(super) fn planned(http: Option<&Http>) -> String {
    let Some(http) = http else {
        return "Run no HTTP server; --http enables health checks, metrics and the live page.".to_owned();
    };
    let protocol = if http.has_tls() { "HTTPS" } else { "HTTP" };
    let access = if http.has_authentication() { "with" } else { "without" };
    format!(
        "Serve health checks, metrics and the live page by {protocol} on {}, read-only and {access} authentication.",
        described(http.listen)
    )
}

/// The line of a plan while the question is still to come.
pub(super) const TO_ASK: &str = "Ask whether to serve health checks, metrics and the live page by HTTP.";

/// Asks on the terminal, unless the default port is taken. No answer means no.
pub(super) fn ask(own: &PeerAddress, neighbors: &Neighbors) -> anyhow::Result<Option<Http>> {
    let listen = Listen::Port(usual_port(neighbors));
    if require_free(listen, own, neighbors).is_err() {
        pgfo_system::eprint_line!(
            "Port {} is in use, so there is no HTTP server. You can add one with `pgfo set http.listen=ADDRESS:PORT` later.",
            listen.port()
        );
        return Ok(None);
    }
    anstream::eprint!(
        "Load balancers and monitors need pgfo's HTTP server. It is read-only, and shows the state of the cluster to every\n\
         host that can reach it. Run it on port {listen}, here and on the members that join? [y/N] "
    );
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("could not read the answer")?;
    Ok(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()).then(|| Http::plain(listen)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_member_gets_the_primarys_section_with_its_own_address_and_certificate() {
        let [certificate, key] = member_files(&Placement::further("c", true), "a").map(Some);
        let of_primary = |listen: &str| Http {
            connect_address: PeerAddress::parse("a.example:443").ok(),
            certificate: certificate.clone(),
            key: key.clone(),
            token_file: Some("/etc/pgfo/token".into()),
            ..Http::plain(listen.parse().unwrap())
        };
        for (theirs, own, expected) in [
            ("8009", "10.0.0.2:7654", "8009"),
            ("0.0.0.0:8009", "10.0.0.2:7654", "0.0.0.0:8009"),
            ("0.0.0.0:8008", "[fd00::2]:7654", "[::]:8008"),
            ("10.0.0.1:8008", "10.0.0.2:7654", "10.0.0.2:8008"),
            ("127.0.0.1:8008", "10.0.0.2:7654", "127.0.0.1:8008"),
        ] {
            let http = adapted(
                of_primary(theirs),
                "a",
                &member_files(&Placement::First, "b"),
                &PeerAddress::parse(own).unwrap(),
            );
            assert_eq!((http.listen.to_string().as_str(), http.connect_address), (expected, None));
            assert_eq!([http.certificate, http.key], member_files(&Placement::First, "b").map(Some));
            assert_eq!(http.token_file.as_deref(), Some(std::path::Path::new("/etc/pgfo/token")));
        }
        assert!(["0", "host:8008", "70000"].iter().all(|text| Wanted::parse(text).is_err()));
    }
}
