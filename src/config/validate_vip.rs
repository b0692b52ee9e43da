//! Validates `[vip]` against the other sections.

use super::finding::{ConfigFault, Findings};
use super::keys::{Member, Vip};
use super::words::FencingMode;
use pgfo_postgres::ConnInfo;
use std::net::IpAddr;

pub(super) fn validate(vip: &Vip, fencing: FencingMode, members: &[Member], findings: &mut Findings<'_>) {
    const KEY: &str = "vip.address";
    if !findings.are_sound(&[KEY]) {
        return;
    }
    require_unused(KEY, vip.address.ip, members, findings);
    for (_, address) in vip.locations.iter().filter_map(|it| super::vip::of_location(it)) {
        require_unused("vip.locations", address.ip, members, findings);
    }
    if fencing == FencingMode::Off {
        let problem = "a virtual address follows the lease, but there is none with fencing.mode = \"off\", so two \
                       members could hold the address";
        findings.error(KEY, ConfigFault::new(problem, "remove fencing.mode, or remove the section [vip]"));
    }
}

fn require_unused(key: &str, ip: IpAddr, members: &[Member], findings: &mut Findings<'_>) {
    let is_vip = |host: &str| host.parse::<IpAddr>() == Ok(ip);
    let owner = members.iter().find(|member| {
        let given = member.conninfo.as_ref().and_then(|it| ConnInfo::parameters_of(it.expose()).ok());
        let names_vip =
            |key: &&str| given.as_ref().and_then(|it| it.get(*key)).is_some_and(|host| is_vip(host));
        is_vip(member.address.host()) || ["host", "hostaddr"].iter().any(names_vip)
    });
    if let Some(owner) = owner {
        let problem = format!("{ip} is the address of the member {}", owner.name);
        let remedy = "choose an address that no host uses: it moves between the members, and each member needs one that stays";
        findings.error(key, ConfigFault::new(problem, remedy));
    }
}
