//! S3: the terms in which a member votes never decrease, even across crashes.

use super::{Fact, Invariant, REST};
use pgfo_events::{MemberId, Message, Term};
use std::collections::BTreeMap;

pub(super) fn invariant() -> Invariant {
    let mut voted: BTreeMap<MemberId, Term> = BTreeMap::new();
    Invariant::new(
        "S3",
        REST,
        "the terms in which a member votes never decrease, even across crashes",
        move |_, fact| {
            match fact {
                Fact::Sent { from, message: Message::VoteGranted(ask), .. } => {
                    let highest = voted.entry(*from).or_default();
                    if ask.term < *highest {
                        return Err(format!(
                            "m{} voted in term {} after it had voted in term {highest}",
                            from.0, ask.term
                        ));
                    }
                    *highest = ask.term;
                }
                Fact::LogLost { member, .. } => {
                    voted.remove(member);
                }
                Fact::DaemonStarted { member, term_seen } => {
                    if let Some(voted) = voted.get(member).filter(|voted| term_seen < *voted) {
                        let back = format!("m{} restarted with term {term_seen}", member.0);
                        return Err(format!("{back}, but had voted in term {voted}"));
                    }
                }
                _ => {}
            }
            Ok(())
        },
    )
}
