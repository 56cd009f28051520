//! Golden files for every stored format. If one changes, change the format number too. Set `HOLDFAST_WRITE_GOLDEN=1`
//! to write the files.

use holdfast_machine::testing::MemoryTable;
use holdfast_machine::{
    Batch, Command, Delete, Machine, Outcome, Put, Row, SystemKey, Transaction, Write,
};
use holdfast_types::TxnId;

#[cfg(test)]
mod helpers {
    use std::fs;
    use std::path::Path;

    /// Compares bytes with a golden file: hexadecimal, 32 bytes per line.
    pub(crate) fn golden(name: &str, bytes: &[u8]) {
        let path = Path::new("tests/golden").join(name);
        let lines: Vec<String> = bytes.chunks(32).map(hex::encode).collect();
        let text = lines.join("\n") + "\n";
        if std::env::var_os("HOLDFAST_WRITE_GOLDEN").is_some() {
            fs::write(&path, &text).unwrap();
        }
        let expected = fs::read_to_string(&path).unwrap_or_default();
        assert_eq!(text, expected, "{name}");
    }
}

use helpers::golden;

#[cfg(test)]
fn transaction() -> Command {
    Command::Transaction(Transaction {
        txn_id: TxnId([0xab; 16]),
        proposed_at_ms: 1_700_000_000_000,
        asserts: vec![(SystemKey::SealConfig.to_bytes(), 300)],
        writes: vec![
            Write::Put(Put {
                key: SystemKey::Node(3).to_bytes(),
                replaces: 0,
                value: b"a node".to_vec(),
            }),
            Write::Delete(Delete { key: SystemKey::Node(2).to_bytes(), replaces: 7 }),
        ],
    })
}

#[test]
fn golden_commands() {
    for (name, command) in [
        ("transaction.hex", transaction()),
        ("tick.hex", Command::Tick { proposed_at_ms: 1_700_000_000_000 }),
        ("checkpoint.hex", Command::Checkpoint { proposed_at_ms: 1_700_000_000_000 }),
    ] {
        if let Command::Transaction(txn) = &command {
            golden("transaction-hash.hex", &txn.hash().0);
        }
        let bytes = command.to_bytes();
        golden(name, &bytes);
        assert_eq!(Command::from_bytes(&bytes), Some(command), "{name}");
    }
}

#[test]
fn golden_rows_and_keys() {
    let row = Row { written_at: 0x0102, value: b"value".to_vec() };
    golden("row.hex", &row.encode());
    assert_eq!(Row::decode(&row.encode()), Ok(row));
    assert!(Row::decode(&[0; 7]).is_err());
    assert!(Row::decode(&[0; 9]).is_err(), "index 0 is invalid");
    golden("key-seal-config.hex", &SystemKey::SealConfig.to_bytes());
    golden("key-keyring.hex", &SystemKey::Keyring.to_bytes());
    golden("key-seal-epoch.hex", &SystemKey::SealEpoch.to_bytes());
    golden("key-restore.hex", &SystemKey::Restore.to_bytes());
    golden("key-restored.hex", &SystemKey::Restored.to_bytes());
    golden("key-seal-lifted.hex", &SystemKey::SealLifted.to_bytes());
    golden("key-instance.hex", &SystemKey::Instance.to_bytes());
    golden("key-promise.hex", &SystemKey::Promise.to_bytes());
    golden("key-format.hex", &SystemKey::Format.to_bytes());
    golden("key-carried.hex", &SystemKey::Carried.to_bytes());
    golden("key-node.hex", &SystemKey::Node(3).to_bytes());
    golden("key-ended.hex", &SystemKey::Ended([7; 16]).to_bytes());
    golden("key-ended-before.hex", &SystemKey::EndedBefore.to_bytes());
}

/// All rows of a small state: scalars, digest and deduplication table.
#[test]
fn golden_state() {
    let mut table = MemoryTable::default();
    let mut machine = Machine::load(&table).unwrap();
    let mut batch = Batch::new();
    let put = |id: u8, key: Vec<u8>| {
        Command::Transaction(Transaction {
            txn_id: TxnId::new(9, [id; 8]),
            proposed_at_ms: 1_700_000_000_000,
            asserts: Vec::new(),
            writes: vec![Write::Put(Put { key, replaces: 0, value: b"v".to_vec() })],
        })
    };
    let node = SystemKey::Node(1).to_bytes();
    let log = [
        put(1, node.clone()),
        put(2, node.clone()),
        put(3, vec![9]),
        Command::Checkpoint { proposed_at_ms: 1_700_000_000_001 },
    ];
    let outcomes: Vec<Outcome> = (10..)
        .zip(&log)
        .map(|(index, command)| machine.apply(&table, &mut batch, index, command).unwrap())
        .collect();
    assert_eq!(outcomes[1], Outcome::Conflict { key: node });
    machine.save(&mut batch);
    table.write(&batch);
    let mut all = Vec::new();
    for (key, row) in table.rows() {
        for part in [key, row] {
            all.extend_from_slice(&(part.len() as u64).to_be_bytes());
            all.extend_from_slice(part);
        }
    }
    golden("state.hex", &all);
    golden("summary.hex", &machine.summary());
}
