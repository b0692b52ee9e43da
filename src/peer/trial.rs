//! Tries an address that is not in the member list yet.

use crate::config::{LinkTiming, is_loopback};
use crate::dial::addresses;
use crate::handshake::{self, Hello};
use crate::stream::BoxedDuplex;
use crate::tls::{self, TlsMaterial};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Connects to `address` as the dialler would. `is_protected` says whether the members use TLS.
///
/// # Errors
/// Returns why no connection was made.
pub async fn connect_to(address: &str, is_protected: bool) -> Result<TcpStream, String> {
    let timing = LinkTiming::default();
    let mut failure = format!("{address} does not resolve to any IP address");
    for remote in addresses(address, timing).await? {
        if !is_protected && !is_loopback(remote.ip()) {
            return Err(format!("{remote} is not on this host, and no TLS is configured"));
        }
        match timeout(timing.connect_timeout, pgfo_system::tcp::connect(remote)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(why)) => failure = format!("{remote}: {why}"),
            Err(_) => failure = format!("{remote}: no response within {:?}", timing.connect_timeout),
        }
    }
    Err(failure)
}

/// Returns the hello of the daemon at the other end. Returns `None` if it has no valid certificate of `member`.
pub(super) async fn hello_of(
    stream: TcpStream,
    member: &str,
    ours: &Hello,
    material: Option<&TlsMaterial>,
) -> Result<Option<Hello>, String> {
    let exchange = async {
        let mut stream: BoxedDuplex = match material {
            None => Box::new(stream),
            Some(material) => {
                let name = tls::server_name(member, &ours.cluster).map_err(|why| why.to_string())?;
                match material.connector.connect(name, stream).await {
                    Ok(stream) => Box::new(stream),
                    Err(why) if is_other_certificate(&why) => return Ok(None),
                    Err(why) => return Err(why.to_string()),
                }
            }
        };
        handshake::hello_of(&mut stream, ours).await.map(Some).map_err(|why| why.to_string())
    };
    let answer = timeout(LinkTiming::default().handshake_timeout, exchange).await;
    answer.unwrap_or_else(|_| Err("it accepts the connection, but does not respond".to_owned()))
}

fn is_other_certificate(error: &std::io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref()),
        Some(rustls::Error::InvalidCertificate(_))
    )
}
