//! RocksDB settings of both databases. `DESIGN.md` gives the reasons.

use crate::options::Options;
use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, Cache, CompactOptions, DBCompressionType,
    DBRecoveryMode, DataBlockIndexType, LogLevel,
};

/// Number of level 0 files that triggers an automatic compaction of the log.
const LOG_FILES: i32 = 64;
/// The same for the state, unless the disk is filling up.
pub(super) const STATE_FILES: i32 = 4;

fn common() -> rocksdb::Options {
    let mut db = rocksdb::Options::default();
    db.set_max_open_files(-1); // there are few files: keep all of them open
    db.set_max_background_jobs(2);
    db.set_compression_type(DBCompressionType::Lz4);
    db.set_paranoid_checks(true);
    db.set_log_level(LogLevel::Warn);
    db.set_keep_log_file_num(2);
    db.set_max_log_file_size(1 << 20);
    db.set_stats_dump_period_sec(0);
    db.set_max_manifest_file_size(16 << 20);
    db.set_is_fd_close_on_exec(true);
    db
}

/// The log: synced, read from its tail, purged from its front.
pub(super) fn log_options(options: &Options, cache: &Cache) -> rocksdb::Options {
    let mut db = common();
    db.create_if_missing(true);
    db.set_write_buffer_size(options.log_write_buffer_bytes);
    db.set_max_write_buffer_number(2);
    db.set_max_total_wal_size(4 * options.log_write_buffer_bytes as u64);
    // Every file begins with the mark and so overlaps all others: a compaction would rewrite the whole log, most of
    // which is about to be purged. Purges compact it instead.
    db.set_level_zero_file_num_compaction_trigger(LOG_FILES);
    db.set_level_zero_slowdown_writes_trigger(2 * LOG_FILES);
    db.set_level_zero_stop_writes_trigger(3 * LOG_FILES);
    db.set_max_bytes_for_level_base(4 << 30);
    // The operating system writes early, so that the rare syncs take little time.
    db.set_wal_bytes_per_sync(128 << 10);
    // A bad record in the middle is an error. A shorter log is completed from the journal.
    db.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(32 << 10);
    db.set_block_based_table_factory(&table);
    db
}

/// The state: point reads with many misses, short prefix scans, no write-ahead log.
pub(super) fn state_options(options: &Options, cache: &Cache) -> rocksdb::Options {
    let mut db = common();
    db.set_write_buffer_size(options.state_write_buffer_bytes);
    db.set_max_write_buffer_number(2);
    db.set_level_zero_file_num_compaction_trigger(STATE_FILES);
    // Most reads of the table are for rows that do not exist yet.
    db.set_memtable_whole_key_filtering(true);
    db.set_memtable_prefix_bloom_ratio(0.02);
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_bloom_filter(10.0, false);
    table.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
    table.set_data_block_hash_ratio(0.75);
    // Filters and indexes are kept beside the cache, a few bytes for each row, so that a lookup reads at most one block.
    table.set_cache_index_and_filter_blocks(false);
    // The keys of a mount share a long prefix, which the index would otherwise repeat for every block.
    table.set_index_block_restart_interval(16);
    db.set_block_based_table_factory(&table);
    // Records are ciphertext, and the format of a block already omits the common prefixes of keys.
    db.set_compression_type(DBCompressionType::None);
    db
}

/// By default, a manual compaction skips the last level, and may move a file there with its deleted rows.
pub(super) fn rewrite_all_levels() -> CompactOptions {
    let mut how = CompactOptions::default();
    how.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    how.set_exclusive_manual_compaction(false);
    how
}

#[cfg(test)]
mod tests {
    use super::*;
    use rocksdb::DB;
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

    /// The index of such a table is larger than a part of the cache.
    #[test]
    fn repeated_read_of_large_table_is_cached() {
        let dir = tempfile::tempdir().unwrap();
        // RocksDB pins the index of tables that are not much larger than this buffer.
        let options = Options { state_write_buffer_bytes: 1 << 20, ..Options::default() };
        let cache = Cache::new_lru_cache(options.block_cache_bytes);
        let mut tuning = state_options(&options, &cache);
        tuning.create_if_missing(true);
        let db = DB::open(&tuning, dir.path()).unwrap();
        let key = |number: u32| [&[7; 400][..], &number.to_be_bytes()].concat();
        let rows = 10_000_u32;
        // In scattered order. Otherwise the small tables of the first level are kept as they are.
        for number in (0..rows).map(|number| number * 7919 % rows) {
            let mut value = [0; 1000];
            let mut hash = blake3::Hasher::new();
            hash.update(&number.to_be_bytes());
            hash.finalize_xof().fill(&mut value);
            db.put(key(number), value).unwrap();
        }
        db.compact_range(None::<&[u8]>, None::<&[u8]>);

        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut perf = PerfContext::default();
        for number in [0, rows / 2, rows - 1] {
            assert!(db.get(key(number)).unwrap().is_some());
            perf.reset();
            assert!(db.get(key(number)).unwrap().is_some());
            assert_eq!(perf.metric(PerfMetric::BlockReadCount), 0, "row {number}");
        }
    }
}
