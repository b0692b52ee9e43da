//! Predicts a column's next value from the values read before. The writer chooses the plan, and the writer and the reader apply
//! it identically. A prediction must never depend on data that the reader does not have.

/// A value that is known when the next value is predicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Nothing,
    /// The newest value of a column, identified by its index across all classes.
    Column(usize),
}

/// The columns that belong to no class: the timestamps of the previous record, regardless of its class.
pub(super) const LAST_BOOT: usize = 0;
pub(super) const LAST_WALL_LESS_BOOT: usize = 1;
pub(super) const COMMON_COLUMNS: usize = 2;

/// How the plan adapts to the error of a prediction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Learning {
    Fixed,
    /// The next value is expected to have the same error.
    Whole,
    Quarter,
}

/// How a column is predicted: `plus - minus + offset`, with wrapping arithmetic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) plus: Source,
    pub(super) minus: Source,
    pub(super) offset: u64,
    pub(super) learning: Learning,
    /// The prediction is always correct, so nothing else is stored for this column.
    pub(super) exact: bool,
}

impl Plan {
    /// The plan of a column that never changes.
    pub(super) const fn constant(value: u64) -> Self {
        Self {
            plus: Source::Nothing,
            minus: Source::Nothing,
            offset: value,
            learning: Learning::Fixed,
            exact: true,
        }
    }

    pub(super) fn is_constant(&self) -> bool {
        self.exact && self.plus == Source::Nothing && self.minus == Source::Nothing
    }

    /// Returns the prediction, given the newest values of all columns.
    #[inline]
    pub(super) fn predicted(&self, newest: &[u64]) -> u64 {
        let value = |source| match source {
            Source::Nothing => 0,
            Source::Column(at) => newest[at],
        };
        value(self.plus).wrapping_sub(value(self.minus)).wrapping_add(self.offset)
    }

    /// Adapts the plan to the amount by which the value exceeded the prediction.
    #[inline]
    pub(super) fn learn(&mut self, above: u64) {
        self.offset = self.offset.wrapping_add(match self.learning {
            Learning::Fixed => 0,
            Learning::Whole => above,
            Learning::Quarter => (above as i64 / 4) as u64,
        });
    }
}
