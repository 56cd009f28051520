//! The order of a secret's operations, as far as versions determine it, with bounds in time.
//!
//! Each known version is a slot; slot 0 is the time before the first version. A slot contains, in this order, the
//! write, the reads of its value, and the reads that saw it deleted. An order is possible in real time if and only if
//! no operation returned before an earlier one in the order was invoked. So it suffices to know, for each position,
//! the latest invocation up to it and the earliest return after it.

use crate::Operation;
use crate::versions::{ReadResult, Versions};
use std::collections::HashMap;

/// The latest invocation and the earliest return among some operations.
#[derive(Clone, Copy, Default)]
pub(crate) struct Span<'a> {
    pub(crate) last_invoked: Option<&'a Operation>,
    pub(crate) first_returned: Option<&'a Operation>,
}

impl<'a> Span<'a> {
    fn add(&mut self, op: &'a Operation) {
        self.add_invocation(op);
        self.add_return(op);
    }

    fn add_invocation(&mut self, op: &'a Operation) {
        if self.last_invoked.is_none_or(|b| op.invoked_ns > b.invoked_ns) {
            self.last_invoked = Some(op);
        }
    }

    fn add_return(&mut self, op: &'a Operation) {
        if self.first_returned.is_none_or(|e| op.end_ns() < e.end_ns()) {
            self.first_returned = Some(op);
        }
    }

    fn join(mut self, other: Self) -> Self {
        if let Some(op) = other.last_invoked {
            self.add_invocation(op);
        }
        if let Some(op) = other.first_returned {
            self.add_return(op);
        }
        self
    }

    pub(crate) fn last_invoked_ns(&self) -> u64 {
        self.last_invoked.map_or(0, |op| op.invoked_ns)
    }

    pub(crate) fn first_returned_ns(&self) -> u64 {
        self.first_returned.map_or(u64::MAX, Operation::end_ns)
    }
}

/// The position of one version in the order.
#[derive(Clone, Copy, Default)]
pub(crate) struct Slot<'a> {
    pub(crate) number: u64,
    /// The write, and operations that prove that it happened.
    pub(crate) write: Span<'a>,
    /// Reads of the value. In slot 0: reads that found no secret.
    pub(crate) reads: Span<'a>,
    /// Reads that saw the version as deleted.
    pub(crate) deleted_reads: Span<'a>,
    /// Everything before a delete of this version.
    pub(crate) before: Span<'a>,
    /// This slot and all earlier ones.
    pub(crate) upto: Span<'a>,
    /// All later slots.
    pub(crate) after: Span<'a>,
}

/// The slots of a secret, in order of version.
pub(crate) fn slots<'a>(versions: &Versions<'a>) -> Vec<Slot<'a>> {
    let mut slots = vec![Slot::default()];
    let mut place: HashMap<u64, usize> = HashMap::new();
    for (number, version) in &versions.known {
        if *number == 0 {
            continue;
        }
        place.insert(*number, slots.len());
        let mut write = Span::default();
        if let Some(put) = version.put {
            write.add(put.op);
        }
        if let Some(op) = version.shown_by {
            write.add_return(op);
        }
        slots.push(Slot { number: *number, write, ..Slot::default() });
    }
    for (read, result) in &versions.reads {
        let (number, live) = match result {
            ReadResult::NeverWritten => (0, true),
            ReadResult::Value(number) => (*number, true),
            ReadResult::Deleted(number) => (*number, false),
            ReadResult::AbsentOrDeleted => continue,
        };
        let at = place.get(&number).copied().unwrap_or(0);
        let span = if live { &mut slots[at].reads } else { &mut slots[at].deleted_reads };
        span.add(read.op);
    }
    compute_bounds(&mut slots);
    slots
}

fn compute_bounds(slots: &mut [Slot<'_>]) {
    let mut so_far = Span::default();
    for (at, slot) in slots.iter_mut().enumerate() {
        let upto = so_far.join(slot.write).join(slot.reads);
        // Before the first version a delete has no effect, whatever was read.
        slot.before = if at == 0 { Span::default() } else { upto };
        so_far = upto.join(slot.deleted_reads);
        slot.upto = so_far;
    }
    let mut from_here = Span::default();
    for slot in slots.iter_mut().rev() {
        slot.after = from_here;
        from_here = from_here.join(slot.write).join(slot.reads).join(slot.deleted_reads);
    }
}

/// Finds two operations whose real-time order contradicts their version order: the first is earlier by version, but
/// the second returned before the first was invoked.
pub(crate) fn real_time_violation<'a>(
    slots: &[Slot<'a>],
) -> Option<(&'a Operation, u64, &'a Operation, u64)> {
    let mut latest: Option<(&'a Operation, u64)> = None;
    for slot in slots {
        for span in [slot.write, slot.reads, slot.deleted_reads] {
            if let (Some((earlier, number)), Some(later)) = (latest, span.first_returned)
                && later.is_before(earlier)
            {
                return Some((earlier, number, later, slot.number));
            }
            if let Some(op) = span.last_invoked
                && latest.is_none_or(|(l, _)| op.invoked_ns > l.invoked_ns)
            {
                latest = Some((op, slot.number));
            }
        }
    }
    None
}

/// The latest time at which the version can have been created: by then an operation had returned this version or a
/// later one.
pub(crate) fn latest_start_ns(slots: &[Slot<'_>], number: u64) -> u64 {
    let at = slots.partition_point(|slot| slot.number < number);
    slots.get(at).map_or(u64::MAX, |slot| {
        slot.write.join(slot.reads).join(slot.deleted_reads).join(slot.after).first_returned_ns()
    })
}

/// The earliest time at which the next version can have replaced this one.
pub(crate) fn earliest_replacement_ns(slots: &[Slot<'_>], number: u64) -> u64 {
    let next = slots.partition_point(|slot| slot.number <= number);
    let upto = next.checked_sub(1).map_or(0, |at| slots[at].upto.last_invoked_ns());
    let write = slots.get(next).filter(|slot| slot.number == number.saturating_add(1));
    upto.max(write.map_or(0, |slot| slot.write.last_invoked_ns()))
}
