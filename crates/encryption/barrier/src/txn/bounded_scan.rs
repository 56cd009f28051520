//! The result of a scan with a limit.

/// What a scan with a limit has found. The caller cannot get at it without deciding what a part means.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub enum Bounded<T> {
    /// There is nothing else.
    All(T),
    /// The scan stopped at its limit.
    Part(T),
}

impl<T> Bounded<T> {
    /// For a scan that knows whether it has reached the end.
    pub const fn new(found: T, is_all: bool) -> Self {
        if is_all { Self::All(found) } else { Self::Part(found) }
    }

    /// For a report, which must show `complete`. A part clears it.
    pub fn reported(self, complete: &mut bool) -> T {
        *complete &= matches!(self, Self::All(_));
        self.batch()
    }

    /// For work that is repeated until nothing is left.
    pub fn batch(self) -> T {
        let (Self::All(found) | Self::Part(found)) = self;
        found
    }

    /// Converts what was found.
    pub fn try_map<U, E>(self, convert: impl FnOnce(T) -> Result<U, E>) -> Result<Bounded<U>, E> {
        match self {
            Self::All(found) => convert(found).map(Bounded::All),
            Self::Part(found) => convert(found).map(Bounded::Part),
        }
    }
}

impl<T> Bounded<Vec<T>> {
    /// The first `limit` items. The scan must have asked for more than that.
    pub fn first(mut found: Vec<T>, limit: usize) -> Self {
        let is_all = found.len() <= limit;
        found.truncate(limit);
        Self::new(found, is_all)
    }
}
