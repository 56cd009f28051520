//! Invariants that hold after each batch.

use super::oracle::restores;
use super::run::Run;
use holdfast_machine::{Command, Outcome, Row, Space, Write, recompute};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn rows_agree(run: &Run) -> Result<(), String> {
    let covered = |key: &[u8]| key[0] == Space::Record as u8 || key[0] == Space::System as u8;
    let mut rows = BTreeMap::new();
    for (key, row) in run.table.rows().filter(|(key, _)| covered(key)) {
        let row = Row::decode(row).map_err(|fault| fault.to_string())?;
        rows.insert(key.to_vec(), (row.written_at, row.value));
    }
    if rows == run.oracle.rows {
        Ok(())
    } else {
        Err(format!("found {rows:?}, expected {:?}", run.oracle.rows))
    }
}

pub(crate) fn outcomes_agree(run: &Run) -> Result<(), String> {
    if run.outcomes == run.expected {
        Ok(())
    } else {
        Err(format!("found {:?}, expected {:?}", run.outcomes, run.expected))
    }
}

pub(crate) fn digest_equals_full_scan(run: &Run) -> Result<(), String> {
    let scanned =
        recompute(run.machine.digest(), run.table.scan_all()).map_err(|fault| fault.to_string())?;
    if scanned == *run.machine.digest() {
        Ok(())
    } else {
        Err(format!("found {}, expected {scanned}", run.machine.digest()))
    }
}

pub(crate) fn clock_is_highest_proposed_time(run: &Run) -> Result<(), String> {
    if run.machine.time_ms() == run.oracle.time_ms {
        Ok(())
    } else {
        Err(format!("found {}, expected {}", run.machine.time_ms(), run.oracle.time_ms))
    }
}

/// No encrypted record is written twice, whatever is proposed, except by restoring a snapshot.
pub(crate) fn records_are_written_once(run: &Run) -> Result<(), String> {
    let mut written = BTreeSet::new();
    for (index, (command, outcome)) in (1..).zip(run.log.iter().zip(&run.outcomes)) {
        let Command::Transaction(txn) = command else {
            continue;
        };
        // A repeated transaction reports the index at which it was applied.
        if *outcome != (Outcome::Applied { index }) || restores(txn) {
            continue;
        }
        for write in &txn.writes {
            if let Write::Put(put) = write
                && put.key[0] == Space::Record as u8
                && !written.insert((&put.key, &put.value))
            {
                return Err(format!("entry {index} writes an old record"));
            }
        }
    }
    Ok(())
}

pub(crate) fn repeated_transactions_keep_first_outcome(run: &Run) -> Result<(), String> {
    let mut first = BTreeMap::new();
    for (command, outcome) in run.log.iter().zip(&run.outcomes) {
        let Command::Transaction(txn) = command else {
            continue;
        };
        if first.entry(txn.txn_id).or_insert(outcome) != &outcome {
            return Err(format!("transaction {} has two outcomes", txn.txn_id));
        }
    }
    Ok(())
}
