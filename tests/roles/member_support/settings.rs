//! The settings of the tested members. They do not come from the simulator, so that mutation tests need to compile only the core.

use pgfo_core::Nanos;
use pgfo_events::{Fencing, MemberId, MemberSettings, Settings};

/// Returns the settings of one of three data members.
pub fn settings(me: MemberId) -> Settings {
    settings_among(3, me)
}

/// Returns the settings of one of `count` data members.
pub fn settings_among(count: u8, me: MemberId) -> Settings {
    let ms = Nanos::from_millis;
    let member = |number| MemberSettings { name: format!("node{number}"), witness: false, votes: true };
    Settings {
        cluster: "simulated".to_owned(),
        members: (1..=count).map(member).collect(),
        me,
        automatic: true,
        priority: 100,
        lag_bytes_max: None,
        heartbeat_interval: ms(1_000),
        escalation_attempts: 3,
        escalation_interval: ms(300),
        sign_of_life_max: ms(60_000),
        testimony_timeout: ms(150),
        rank_delay: ms(200),
        retry_interval: ms(1_000),
        freeze_timeout: ms(2_000),
        lease_duration: ms(5_000),
        fence_reserve: ms(500),
        fencing: Fencing::Guard,
        promote_timeout: ms(60_000),
        follow_timeout: ms(60_000),
        extensions: Default::default(),
    }
}
