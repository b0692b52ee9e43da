//! Finds the differences between the members' descriptions, and decides how much each one matters.

use crate::reports::host::Description;
use pgfo_api::comparison::{Difference, MemberValue, NotCompared, Severity};
use pgfo_config::Sharing;
use pgfo_postgres::inventory::{Kind, Property, Usage, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The name of the difference between files that have the same rules in another order.
pub(super) const RULE_ORDER: &str = "order of the rules";

/// The members that have a description, with their names.
pub(super) type Described<'a> = [(&'a str, &'a Description)];

/// Returns the differences, the most severe first. Those of the installations still await [`weigh_by_usage`].
pub(super) fn find(members: &Described<'_>) -> Vec<Difference> {
    let orders = rule_orders(members);
    let mut table: BTreeMap<(Kind, &str), Vec<Option<&Property>>> = BTreeMap::new();
    for (at, (_, description)) in members.iter().enumerate() {
        for property in
            description.inventory.properties.iter().chain([&orders[at]]).filter(|it| it.kind != Kind::Unknown)
        {
            table.entry((property.kind, &property.name)).or_insert_with(|| vec![None; members.len()])[at] =
                Some(property);
        }
    }
    let allowed = allowed(members);
    let mut found: Vec<Difference> = table.values().filter_map(|row| difference(members, row)).collect();
    for difference in &mut found {
        if allowed.lets_differ(&difference.key)
            || difference.kind == Kind::Extension && allowed.lets_differ(&difference.name)
        {
            difference.severity = Severity::Ignored;
        }
    }
    found.sort_by_key(|difference| difference.severity);
    found
}

/// Returns the conditions that make a part of a member's description unreliable.
pub(super) fn problems(members: &Described<'_>) -> Vec<NotCompared> {
    let allowed = allowed(members);
    // Without a standby, no failover can change anything.
    let is_alone = members.iter().filter(|(_, it)| !it.is_witness).count() < 2;
    let all =
        members.iter().flat_map(|(member, it)| it.inventory.problems.iter().map(move |it| (member, it)));
    all.filter(|(_, problem)| !is_alone && !allowed.lets_differ(&problem.key))
        .map(|(member, it)| NotCompared {
            member: (*member).to_owned(),
            severity: Severity::Fault,
            why: it.what.clone(),
        })
        .collect()
}

/// A key may differ if any member's file says so. All members then report the same.
fn allowed(members: &Described<'_>) -> Sharing {
    let may_differ = members.iter().flat_map(|(_, it)| it.may_differ.iter().cloned()).collect();
    Sharing { may_differ, ..Sharing::default() }
}

/// Returns, for each member, the order of the rules that all members have. The first matching rule wins, so the order matters.
fn rule_orders(members: &Described<'_>) -> Vec<Property> {
    let rules: Vec<Vec<&str>> = members
        .iter()
        .map(|(_, it)| {
            it.inventory
                .properties
                .iter()
                .filter(|it| it.kind == Kind::Hba)
                .map(|it| it.name.as_str())
                .collect()
        })
        .collect();
    let sets: Vec<BTreeSet<&str>> = rules
        .iter()
        .zip(members)
        .filter(|(_, (_, it))| !it.is_witness)
        .map(|(it, _)| it.iter().copied().collect())
        .collect();
    let order = |rules: &Vec<&str>| {
        let common: Vec<&str> =
            rules.iter().copied().filter(|rule| sets.iter().all(|set| set.contains(rule))).collect();
        Property::new(Kind::Hba, RULE_ORDER, Value::identified("order", common.join("\n")))
    };
    rules.iter().map(order).collect()
}

/// Compares one property. `row` has an entry for each member.
fn difference(members: &Described<'_>, row: &[Option<&Property>]) -> Option<Difference> {
    let listed = || row.iter().flatten();
    let Property { kind, name, default, .. } = *listed().next()?;
    let concerned = members
        .iter()
        .zip(row)
        .filter(|((_, it), own)| !it.is_witness || *kind == Kind::Pgfo && own.is_some());
    let mut variants = Variants::default();
    let mut values = Vec::new();
    for ((member, _), own) in concerned {
        let variant = variants.number(own.map(|it| &it.value).or(default.as_ref()));
        values.push(MemberValue {
            member: (*member).to_owned(),
            value: own.map(|it| &it.value).or(default.as_ref()).map(|it| it.text.clone()),
            pending: own.and_then(|it| it.pending.as_ref()).map(|it| it.text.clone()),
            needs_restart: own.is_some_and(|it| it.needs_restart),
            variant,
            eventual_variant: own.map_or(variant, |it| variants.number(Some(it.eventual()))),
        });
    }
    if variants.0.len() < 2 {
        return None;
    }
    for value in &mut values {
        variants.distinguish(&mut value.value, value.variant);
        variants.distinguish(&mut value.pending, value.eventual_variant);
    }
    let mut difference = Difference {
        key: kind.key(name),
        kind: *kind,
        name: name.clone(),
        severity: Severity::Fault,
        usage: None,
        values,
    };
    // A promotion reloads the configuration, but does not restart PostgreSQL.
    let survives_failover =
        difference.is_only_pending() && (difference.values.len() < 2 || listed().all(|it| it.needs_restart));
    if survives_failover || listed().all(|it| it.is_harmless) {
        difference.severity = Severity::Hint;
    }
    Some(difference)
}

/// The distinct values of one property. `None` stands for its absence.
#[derive(Default)]
struct Variants<'a>(Vec<Option<&'a Value>>);

impl<'a> Variants<'a> {
    fn number(&mut self, value: Option<&'a Value>) -> usize {
        let known = self.0.iter().position(|it| it.map(Value::identity) == value.map(Value::identity));
        1 + known.unwrap_or_else(|| {
            self.0.push(value);
            self.0.len() - 1
        })
    }

    /// Appends the variant's number to a text that several variants have, as hidden values do.
    fn distinguish(&self, text: &mut Option<String>, variant: usize) {
        if let Some(text) = text
            && self.0.iter().flatten().filter(|it| it.text == *text).count() > 1
        {
            *text = format!("{text} #{variant}");
        }
    }
}

/// Returns whether a difference matters only if the databases use the property.
pub(super) const fn depends_on_usage(difference: &Difference) -> bool {
    matches!(difference.kind, Kind::Extension | Kind::Library | Kind::Locale | Kind::Collation)
}

/// Removes the differences in what is installed but unused. A query can name any collation, so those stay as hints. What may be
/// in use counts as used.
pub(super) fn weigh_by_usage(differences: &mut Vec<Difference>, usage: &Usage) {
    differences.retain_mut(|difference| {
        if !depends_on_usage(difference) {
            return true;
        }
        match (usage.users.get(&difference.key), &usage.incomplete) {
            (Some(user), _) => difference.usage = Some(format!("{user} uses it")),
            (None, Some(why)) => {
                difference.usage = Some(format!("it may be in use, because {why}"));
            }
            (None, None) if difference.kind == Kind::Collation => {
                difference.severity = difference.severity.max(Severity::Hint);
            }
            (None, None) => return false,
        }
        true
    });
    differences.sort_by_key(|difference| difference.severity);
}
