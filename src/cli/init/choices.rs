//! The replication mode and the timing preset of a new cluster, and the location of its first member.

use pgfo_config::{
    Config, ConfigWriter, Confirm, Preset, Replication, ReplicationMode, ReplicationPolicy, STANDBYS_MAX,
    check_synchronous_name,
};
use pgfo_host::exit::Refusal;

/// The options of `pgfo init` that other commands change later.
#[derive(clap::Args, Debug)]
pub(super) struct Choices {
    /// Replication mode. With `quorum`, no failover loses an acknowledged commit. Without this option, the command asks, or with
    /// --yes assumes `quorum`.
    #[arg(long, value_name = "asynchronous|quorum", conflicts_with = "undo")]
    replication: Option<ReplicationMode>,
    /// With quorum commit: number of standbys that must confirm a commit. The default is 1.
    #[arg(long, value_name = "N", conflicts_with_all = ["undo", "shadow"],
        value_parser = clap::value_parser!(u8).range(1..=i64::from(STANDBYS_MAX)))]
    standbys: Option<u8>,
    /// With quorum commit: if too few standbys are left, `available` (the default) requires fewer confirmations, and
    /// `strict` lets commits wait.
    #[arg(long, value_name = "available|strict", conflicts_with_all = ["undo", "shadow"])]
    policy: Option<ReplicationPolicy>,
    /// With quorum commit: `other-location` makes every commit wait for a copy outside the primary's location, once a member
    /// has joined there.
    #[arg(long, value_name = "any|other-location", conflicts_with_all = ["undo", "shadow"])]
    confirm: Option<Confirm>,
    /// Location of this member, such as its zone.
    #[arg(long, value_name = "NAME", conflicts_with = "undo", value_parser = crate::location::read_name)]
    pub(super) location: Option<String>,
    /// Timing preset: `fast` for bare metal on a LAN, `tolerant` for noisy clouds and WANs, or the stall that the primary must
    /// survive, from `3s` to `60s`. With --from, the default is the stall that the other manager tolerates.
    #[arg(long, value_name = "default|fast|tolerant|STALL", conflicts_with = "undo")]
    pub(super) timing: Option<Preset>,
}

impl Choices {
    /// Returns the replication settings, if an option concerns them.
    pub(super) fn replication(&self) -> Option<Replication> {
        let default = Replication::default();
        (self.replication.is_some() || self.has_quorum_options()).then(|| Replication {
            mode: self.replication.unwrap_or(default.mode),
            standbys: self.standbys.unwrap_or(default.standbys),
            policy: self.policy.unwrap_or(default.policy),
            confirm: self.confirm.unwrap_or(default.confirm),
        })
    }

    const fn has_quorum_options(&self) -> bool {
        self.standbys.is_some() || self.policy.is_some() || self.confirm.is_some()
    }

    /// Refuses options that cannot work, or that contradict the existing file, which a repeated command does not write again.
    pub(super) fn check(&self, member: &str, existing: Option<&Config>) -> Result<(), Refusal> {
        let replication = self.replication();
        if replication.is_some_and(Replication::is_quorum) {
            check_name(member)?;
        } else if self.has_quorum_options() {
            return Err("--confirm, --standbys and --policy apply only to --replication quorum"
                .to_owned()
                .into());
        }
        let Some(config) = existing else { return Ok(()) };
        if replication.is_some() && config.awaits_default_mode() {
            return Err(Refusal::refused(
                "the cluster is set up without a mode: choose one with `pgfo replication`",
            ));
        }
        if replication.is_some_and(|it| it != config.file.replication && it != config.replication) {
            let now = config.replication;
            return Err(Refusal::refused(format!(
                "the cluster is set up as {now}: change that with `pgfo replication`"
            )));
        }
        let now = &config.this_member().location;
        if self.location.as_ref().is_some_and(|it| it != now) {
            return Err(Refusal::refused(format!(
                "{member} is in location {now}: change that with `pgfo member set {member} location=`"
            )));
        }
        if self.timing.is_some_and(|it| it != config.file.preset && it != config.timing.preset) {
            let now = config.timing.preset;
            return Err(Refusal::refused(format!(
                "the cluster has the preset \"{now}\": change it with `pgfo timing`"
            )));
        }
        Ok(())
    }

    /// Returns the plan's line for the timing preset, if one is chosen.
    pub(super) fn planned_timing(&self) -> Option<String> {
        self.timing.map(|preset| format!("Use the timing preset \"{preset}\"."))
    }
}

/// Returns the sections for the configuration file. A chosen mode is always written, so that no default replaces it.
pub(crate) fn sections(replication: Option<Replication>, preset: Option<Preset>) -> String {
    let (mut file, default) = (ConfigWriter::default(), Replication::default());
    if let Some(replication) = replication {
        file.section("\n[replication]").key("mode", replication.mode.to_string());
    }
    if let Some(replication) = replication.filter(|it| it.is_quorum()) {
        if replication.standbys != default.standbys {
            file.key("standbys", i64::from(replication.standbys));
        }
        file.key("policy", replication.policy.to_string());
        if !replication.confirm.is_any() {
            file.key("confirm", replication.confirm.to_string());
        }
    }
    let mut timing = ConfigWriter::default();
    if let Some(preset) = preset.filter(|preset| *preset != Preset::Default) {
        timing.section("\n[timing]").key("preset", preset.to_string());
    }
    file.finish() + &timing.finish()
}

pub(super) fn check_name(member: &str) -> Result<(), Refusal> {
    check_synchronous_name(member)
        .map_err(|fault| format!("{}: specify another one with --name", fault.problem).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_reach_the_file_and_a_repetition_must_agree_with_it() {
        let (replication, policy) = (Some(ReplicationMode::Quorum), Some(ReplicationPolicy::Strict));
        let choices = Choices {
            confirm: None,
            location: None,
            replication,
            standbys: Some(2),
            policy,
            timing: Some(Preset::Fast),
        };
        let wanted = choices.replication().unwrap();
        let config = Config::example("a:1", "b:1", &sections(Some(wanted), choices.timing));
        assert_eq!((config.replication, config.timing.preset), (wanted, Preset::Fast));
        assert!(choices.check("a", Some(&config)).is_ok() && choices.check("walreceiver", None).is_err());
        let refusal = choices.check("a", Some(&Config::example("a:1", "b:1", ""))).unwrap_err();
        assert!(refusal.why.contains("`pgfo replication`"), "{}", refusal.why);
        let asynchronous = Config::example("a:1", "b:1", &sections(Some(Replication::ASYNCHRONOUS), None));
        assert!(!asynchronous.replication.is_quorum() && !asynchronous.awaits_default_mode());
        assert_eq!(sections(None, None), "");
    }
}
