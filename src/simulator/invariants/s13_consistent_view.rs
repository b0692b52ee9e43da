//! S13: the parts of each member's view agree with each other. The simulated daemon checks that after each batch.

use super::{AT_END, Invariant};

pub(super) fn invariant() -> Invariant {
    Invariant::new("S13", AT_END, "the parts of a member's state agree with each other", |world, _| {
        let mut views = world.nodes.iter().filter_map(|node| node.view());
        views.try_for_each(pgfo_core::assert_consistent).map_err(|why| why.how)
    })
}
