//! Bounds on the memory, time and stack that an evaluation takes.

use std::cell::Cell;

/// What an evaluation may use.
#[derive(Clone, Copy)]
pub struct Limits {
    /// Total size of all computed values and of repeated output.
    pub bytes: usize,
    /// The error when `bytes` is exceeded.
    pub too_large: &'static str,
    /// Number of actions, operands and iterations. Long arguments count as several steps.
    pub steps: usize,
    /// Nesting of blocks, parentheses and calls of templates.
    pub depth: usize,
}

/// What is left of the [`Limits`]. Several evaluations can share a budget.
pub struct Budget(Cell<Limits>);

impl Budget {
    /// A budget of which nothing is spent.
    #[must_use]
    pub const fn new(limits: Limits) -> Self {
        Self(Cell::new(limits))
    }

    /// Pays for a value. Call it before the value is allocated.
    pub fn charge(&self, bytes: usize) -> Result<(), &'static str> {
        let mut left = self.0.get();
        left.bytes = left.bytes.checked_sub(bytes).ok_or(left.too_large)?;
        self.0.set(left);
        Ok(())
    }

    pub(crate) fn spend(&self, steps: usize) -> Result<(), &'static str> {
        let mut left = self.0.get();
        let steps = left.steps.checked_sub(steps);
        left.steps =
            steps.ok_or("the template takes too many steps; use fewer or shorter loops")?;
        self.0.set(left);
        Ok(())
    }

    /// Runs a function one level deeper.
    pub(crate) fn nested<T>(&self, run: impl FnOnce() -> T) -> Result<T, &'static str> {
        let mut left = self.0.get();
        let depth = left.depth;
        let deeper = depth.checked_sub(1);
        left.depth = deeper.ok_or("blocks or calls of templates are nested too deeply")?;
        self.0.set(left);
        let result = run();
        self.0.set(Limits { depth, ..self.0.get() });
        Ok(result)
    }
}
