//! `[vip]`: the virtual IP address that follows the lease. This module parses its keys.

use super::finding::{ConfigFault, quote};
use super::values;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;
use toml::de::DeValue;

const ADDRESS_REMEDY: &str = "write an address of the members' subnet that no host uses otherwise, with its prefix, such as \"10.0.0.100/24\" or \"fd00::100/64\"";
/// The kernel's limit for the name of a network interface.
const INTERFACE_BYTES_MAX: usize = 15;

/// A unicast address, with the prefix length of its subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{ip}/{prefix}")]
pub struct VipAddress {
    pub ip: IpAddr,
    pub prefix: u8,
}

impl VipAddress {
    /// Returns the number of bits in an address of this family.
    pub const fn bits(self) -> u8 {
        if self.ip.is_ipv4() { 32 } else { 128 }
    }

    /// Returns whether `other` is in the same subnet as this address, if that subnet has a prefix of `prefix` bits.
    pub fn shares_subnet(self, other: IpAddr, prefix: u8) -> bool {
        self.ip.is_ipv4() == other.is_ipv4()
            && (number(self.ip) ^ number(other)) & !self.host_mask(prefix) == 0
    }

    fn host_mask(self, prefix: u8) -> u128 {
        let host_bits = u32::from(self.bits().saturating_sub(prefix));
        u128::MAX.checked_shr(128 - host_bits).unwrap_or(0)
    }

    /// Returns why no host can have this address.
    fn unusable(self) -> Option<&'static str> {
        let (mask, ip) = (self.host_mask(self.prefix), self.ip);
        // A subnet of one or two addresses reserves none of them.
        let host = (mask > 1).then_some(number(ip) & mask);
        Some(match ip {
            _ if ip.is_unspecified() => "is the unspecified address",
            _ if ip.is_loopback() => "is a loopback address",
            _ if ip.is_multicast() => "is a multicast address",
            IpAddr::V6(ip) if ip.is_unicast_link_local() => "is a link-local address",
            IpAddr::V6(ip) if ip.to_ipv4_mapped().is_some() => "is an IPv4 address in IPv6 notation",
            _ if host == Some(0) => "is the address of the network itself",
            IpAddr::V4(ip) if ip.is_broadcast() || host == Some(mask) => "is a broadcast address",
            _ => return None,
        })
    }
}

fn number(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// The placeholder for an invalid value.
impl Default for VipAddress {
    fn default() -> Self {
        Self { ip: Ipv4Addr::UNSPECIFIED.into(), prefix: 32 }
    }
}

impl FromStr for VipAddress {
    /// The problem and its remedy.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse(text).map_err(|fault| format!("{}: {}", fault.problem, fault.remedy))
    }
}

fn parse(text: &str) -> Result<VipAddress, ConfigFault> {
    let fault = |problem: &str| ConfigFault::new(format!("{} {problem}", quote(text)), ADDRESS_REMEDY);
    let (ip, prefix) = text.split_once('/').map_or((text, None), |(ip, prefix)| (ip, Some(prefix)));
    let mut address = VipAddress { ip: ip.parse().map_err(|_| fault("is not an IP address"))?, prefix: 0 };
    let bits = address.bits();
    let prefix = prefix.ok_or_else(|| fault("has no prefix length"))?.parse().ok();
    address.prefix = prefix
        .filter(|prefix| (1..=bits).contains(prefix))
        .ok_or_else(|| fault(&format!("needs a prefix length from 1 to {bits}")))?;
    address.unusable().map_or(Ok(address), |why| Err(fault(why)))
}

pub(super) fn address(value: &DeValue<'_>) -> Result<VipAddress, ConfigFault> {
    parse(values::text(value, ADDRESS_REMEDY)?)
}

/// Splits an entry of `vip.locations`.
pub(super) fn of_location(entry: &str) -> Option<(&str, VipAddress)> {
    let (location, address) = entry.split_once('=')?;
    Some(location.trim()).filter(|it| values::is_name(it)).zip(parse(address.trim()).ok())
}

pub(super) fn locations(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy =
        "write each location once, with an unused address of its subnet, such as [\"b=10.1.0.100/24\"]";
    let entries = values::list(value, "addresses", remedy, |entry| {
        of_location(entry)
            .is_none()
            .then_some("is not a location with a usable address and its prefix length")
    })?;
    let mut seen = std::collections::BTreeSet::new();
    if let Some((twice, _)) = entries.iter().filter_map(|it| of_location(it)).find(|it| !seen.insert(it.0)) {
        return Err(ConfigFault::new(format!("the location {} is listed twice", quote(twice)), remedy));
    }
    Ok(entries)
}

pub(super) fn interface(value: &DeValue<'_>) -> Result<String, ConfigFault> {
    let remedy = "write a name that `ip link` lists, or omit the key to use the interface whose subnet contains the address";
    let name = values::text(value, remedy)?;
    let is_odd = |c: char| c.is_whitespace() || c.is_control() || ['/', ':'].contains(&c);
    if name.is_empty() || name.len() > INTERFACE_BYTES_MAX || name.contains(is_odd) {
        return Err(ConfigFault::new(
            format!("{} is not the name of a network interface", quote(name)),
            remedy,
        ));
    }
    Ok(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use std::path::Path;

    fn config(rest: &str) -> Result<Config, String> {
        let text = format!(
            "cluster.name = 'c'\nnode.name = 'a'\ntls = {{ ca = '/x', certificate = '/x', key = '/x' }}\n\
             postgres = {{ conninfo = 'host=/x', data_directory = '/x', bin_directory = '/x' }}\n\
             member = [{{ name = 'a', address = '10.0.0.1:1', conninfo = 'host=10.0.1.1' }}]\n{rest}"
        );
        Config::parse(Path::new("pgfo.toml"), &text).map(|(config, _)| config).map_err(|why| why.to_string())
    }

    #[test]
    fn an_address_that_cannot_work_is_refused_with_its_place_and_cause() {
        for (address, cause) in [
            ("db.example/24", "is not an IP address"),
            ("10.0.0.100", "has no prefix length"),
            ("10.0.0.100/33", "from 1 to 32"),
            ("fd00::100/0", "from 1 to 128"),
            ("10.0.0.64/26", "the network itself"),
            ("fd00::/64", "the network itself"),
            ("10.0.0.255/24", "broadcast"),
            ("127.0.0.2/8", "loopback"),
            ("224.0.0.9/24", "multicast"),
            ("fe80::1/64", "link-local"),
            ("::ffff:10.0.0.100/120", "IPv6 notation"),
            ("10.0.0.1/24", "the member a"),
            ("10.0.1.1/24", "the member a"),
        ] {
            let why = config(&format!("[vip]\naddress = '{address}'")).unwrap_err();
            assert!(why.contains("pgfo.toml:7:") && why.contains(cause), "{address}: {why}");
        }
        let valid = "[vip]\naddress = '10.0.0.100/24'\n";
        assert!(
            config(&format!("{valid}[fencing]\nmode = 'off'")).unwrap_err().contains("follows the lease")
        );
        assert!(config(&format!("{valid}interface = 'eth0:1'")).unwrap_err().contains("`ip link`"));
        assert!(config("[vip]\ninterface = 'eth0'").unwrap_err().contains("the key is missing"));
    }

    #[test]
    fn a_location_can_have_its_own_address() {
        let with = |entries: &str| {
            config(&format!("vip = {{ address = '10.0.0.100/24', locations = [{entries}] }}"))
        };
        let own = |entries| with(entries).unwrap().active_vip().unwrap().address.to_string();
        assert_eq!(
            [own("'b=10.1.0.9/24'"), own("'default = 10.1.0.9/24'")],
            ["10.0.0.100/24", "10.1.0.9/24"]
        );
        assert!(with("'b=10.1.0.9'").unwrap_err().contains("prefix length"));
        assert!(with("'b=10.1.0.9/24', 'b=10.1.0.8/24'").unwrap_err().contains("listed twice"));
        assert!(with("'default=10.0.0.1/24'").unwrap_err().contains("the member a"));
    }

    #[test]
    fn a_subnet_is_compared_by_its_prefix() {
        for text in ["10.0.0.0/31", "10.0.0.255/32", "10.0.0.255/23", "fd00::ffff/112"] {
            assert_eq!(text.parse::<VipAddress>().unwrap().to_string(), text);
        }
        let shares = |address: &str, other: &str, prefix| {
            address.parse::<VipAddress>().unwrap().shares_subnet(other.parse().unwrap(), prefix)
        };
        assert!(shares("10.0.0.100/24", "10.0.0.1", 25) && !shares("10.0.0.100/24", "10.0.0.1", 26));
        assert!(shares("fd00::100/64", "fd00::1", 64) && !shares("fd00::100/64", "fd00:0:0:1::1", 64));
        assert!(!shares("10.0.0.100/24", "::a00:1", 0));
    }
}
