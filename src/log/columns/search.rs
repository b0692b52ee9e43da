//! Chooses each column's plan, that is, the recent values from which the column is predicted. A bad choice costs bytes but
//! never loses a record.

use super::plan::{COMMON_COLUMNS, Learning, Plan, Source};

/// The number of best first sources, each of which is combined with every possible second source.
const BEST_MAX: usize = 3;
/// The maximum number of samples examined. An idle member's block has about this many records of its most common class.
const SAMPLES_MAX: usize = 512;

/// The records of a block as columns.
pub(super) struct Table {
    /// The class of each record, in order.
    pub(super) classes: Vec<usize>,
    /// For each record, the index at which its values begin.
    pub(super) starts: Vec<usize>,
    pub(super) values: Vec<u64>,
    /// For each class, the index of its first column across all classes, and its number of columns.
    pub(super) columns: Vec<(usize, usize)>,
}

impl Table {
    pub(super) fn total(&self) -> usize {
        self.columns.last().map_or(COMMON_COLUMNS, |(first, count)| first + count)
    }

    pub(super) fn record(&self, at: usize) -> &[u64] {
        let (_, count) = self.columns[self.classes[at]];
        &self.values[self.starts[at]..self.starts[at] + count]
    }
}

/// The values of a class's records, and the newest values before each record.
struct Samples<'a> {
    first_column: usize,
    own: Vec<&'a [u64]>,
    /// For each sample, one value per candidate.
    before: Vec<Vec<u64>>,
}

impl Samples<'_> {
    /// Returns the value that candidate `at`, which is column `column`, had when the class's column `own` was predicted.
    fn candidate(&self, sample: usize, at: usize, column: usize, own: usize) -> u64 {
        match column.checked_sub(self.first_column) {
            Some(earlier) if earlier < own => self.own[sample][earlier],
            _ => self.before[sample][at],
        }
    }

    fn values(&self, own: usize) -> impl Iterator<Item = u64> + '_ {
        self.own.iter().map(move |record| record[own])
    }
}

/// Returns a plan for every column, indexed across all classes.
pub(super) fn plans(table: &Table) -> Vec<Plan> {
    let mut plans = vec![Plan::constant(0); table.total()];
    let mut changing: Vec<usize> = (0..COMMON_COLUMNS).collect();
    for (class, &(first, count)) in table.columns.iter().enumerate() {
        let mut records = (0..table.classes.len()).filter(|&at| table.classes[at] == class);
        let Some(example) = records.next().map(|at| table.record(at)) else { continue };
        let mut same = vec![true; count];
        for at in records {
            for (same, (value, first)) in same.iter_mut().zip(table.record(at).iter().zip(example)) {
                *same &= value == first;
            }
        }
        for (own, same) in same.into_iter().enumerate() {
            plans[first + own] = Plan::constant(example[own]);
            if !same {
                changing.push(first + own);
            }
        }
    }
    // First find the columns that follow exactly from another column. Then predict the remaining columns from each other.
    let mut left: Vec<usize> = (0..COMMON_COLUMNS).collect();
    each_class(table, &changing, |samples, count| {
        for own in (0..count).filter(|own| changing.binary_search(&(samples.first_column + own)).is_ok()) {
            match exact(samples, own, &changing) {
                Some(plan) => plans[samples.first_column + own] = plan,
                None => left.push(samples.first_column + own),
            }
        }
    });
    each_class(table, &left, |samples, count| {
        for own in (0..count).filter(|own| left.binary_search(&(samples.first_column + own)).is_ok()) {
            plans[samples.first_column + own] = guess(samples, own, &left);
        }
    });
    plans
}

/// Passes each class's samples to `work`, with the values that `candidates` had before each sample.
fn each_class(table: &Table, candidates: &[usize], mut work: impl FnMut(&Samples<'_>, usize)) {
    for (class, &(first, count)) in table.columns.iter().enumerate() {
        // Skip a class without changing columns. Timestamps always change if a class has more than one record.
        let from = candidates.partition_point(|&column| column < first);
        if candidates.get(from).is_none_or(|&column| column >= first + count) {
            continue;
        }
        let mut samples = Samples { first_column: first, own: Vec::new(), before: Vec::new() };
        let mut newest = vec![0; table.total()];
        for at in 0..table.classes.len() {
            let record = table.record(at);
            if table.classes[at] == class && samples.own.len() < SAMPLES_MAX {
                samples.own.push(record);
                samples.before.push(candidates.iter().map(|&column| newest[column]).collect());
            }
            let (from, columns) = table.columns[table.classes[at]];
            newest[from..from + columns].copy_from_slice(record);
            newest[..COMMON_COLUMNS].copy_from_slice(&record[..COMMON_COLUMNS]);
        }
        if samples.own.len() > 1 {
            work(&samples, count);
        }
    }
}

/// Returns an exact plan, if the column always equals another column plus a constant.
fn exact(samples: &Samples<'_>, own: usize, candidates: &[usize]) -> Option<Plan> {
    if samples.own.len() == SAMPLES_MAX {
        // Not all records were sampled, so exactness cannot be established.
        return None;
    }
    candidates.iter().enumerate().find_map(|(at, &column)| {
        let mut offsets = samples
            .values(own)
            .enumerate()
            .map(|(sample, value)| value.wrapping_sub(samples.candidate(sample, at, column, own)));
        let offset = offsets.next()?;
        let plan = Plan { plus: Source::Column(column), offset, ..Plan::constant(0) };
        offsets.all(|other| other == offset).then_some(plan)
    })
}

/// Returns the plan that needs the fewest bits.
fn guess(samples: &Samples<'_>, own: usize, candidates: &[usize]) -> Plan {
    let values: Vec<u64> = samples.values(own).collect();
    let less = |from: &[u64], at: usize| -> Vec<u64> {
        let column = candidates[at];
        let values = from.iter().enumerate();
        values.map(|(sample, value)| value.wrapping_sub(samples.candidate(sample, at, column, own))).collect()
    };
    let mut best = vec![(choose(&values), None)];
    best.extend((0..candidates.len()).map(|at| (choose(&less(&values, at)), Some(at))));
    best.sort_by(|((a, ..), _), ((b, ..), _)| a.total_cmp(b));
    best.truncate(BEST_MAX);
    let source = |at: Option<usize>| at.map_or(Source::Nothing, |at| Source::Column(candidates[at]));
    let plan = |(_, offset, learning): Choice, plus, minus| Plan {
        plus: source(plus),
        minus: source(minus),
        offset,
        learning,
        exact: false,
    };
    let (mut least, mut found) = (best[0].0.0, plan(best[0].0, best[0].1, None));
    for (_, plus) in best {
        let rest = plus.map_or_else(|| values.clone(), |at| less(&values, at));
        for (at, &column) in candidates.iter().enumerate() {
            let summed: Vec<u64> = rest
                .iter()
                .enumerate()
                .map(|(sample, value)| value.wrapping_add(samples.candidate(sample, at, column, own)))
                .collect();
            let choice = choose(&summed);
            // A second source itself costs a few bits.
            if choice.0 + 16.0 < least {
                least = choice.0;
                found = plan(choice, plus, Some(at));
            }
        }
    }
    found
}

/// The estimated bits, the offset and the learning mode.
type Choice = (f64, u64, Learning);

/// Returns the best way to predict numbers from their own history alone.
fn choose(numbers: &[u64]) -> Choice {
    let mut sorted: Vec<i64> = numbers.iter().map(|&number| number as i64).collect();
    let middle = sorted.len() / 2;
    let middle = *sorted.select_nth_unstable(middle).1 as u64;
    let first = numbers.first().copied().unwrap_or(0);
    [(middle, Learning::Fixed), (first, Learning::Whole), (first, Learning::Quarter)]
        .into_iter()
        .map(|(offset, learning)| {
            let mut plan = Plan { learning, ..Plan::constant(offset) };
            let aboves = numbers.iter().map(|number| {
                let above = number.wrapping_sub(plan.offset);
                plan.learn(above);
                above
            });
            (bits(aboves), offset, learning)
        })
        .min_by(|(a, ..), (b, ..)| a.total_cmp(b))
        .unwrap_or((0.0, middle, Learning::Fixed))
}

/// Estimates how many bits these prediction errors take.
fn bits(aboves: impl Iterator<Item = u64>) -> f64 {
    let mut lengths = [0_u32; 65];
    let mut sum = 0.0;
    let mut count = 0.0;
    for above in aboves {
        let length = 64 - super::shape::signed(above).leading_zeros();
        lengths[length as usize] += 1;
        sum += f64::from(length.saturating_sub(1));
        count += 1.0;
    }
    for &seen in lengths.iter().filter(|&&seen| seen > 0) {
        let seen = f64::from(seen);
        // The bits that encode each length, plus a few for learning that the length occurs.
        sum += seen * (count / seen).log2() + 3.0;
    }
    sum
}
