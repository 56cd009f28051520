//! Memory and disk sizes that a caller can set.

/// Sizes in bytes. The defaults keep an idle node under about 40 MiB of resident memory.
#[derive(Clone)]
pub struct Options {
    /// Memtable of the log database.
    pub log_write_buffer_bytes: usize,
    /// Latest log entries kept in memory for readers. Entries not yet written are kept in addition.
    pub log_tail_bytes: usize,
    /// Size of the committer's queue; `append` blocks while it is full.
    pub log_queue_bytes: usize,
    /// Size of the file with the latest batches of the log.
    pub log_journal_bytes: usize,
    /// Purged bytes after which the log database is compacted to free space.
    pub log_reclaim_bytes: u64,
    /// Memtable of the state database.
    pub state_write_buffer_bytes: usize,
    /// Block cache of the state database.
    pub block_cache_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            log_write_buffer_bytes: 8 << 20,
            log_tail_bytes: 8 << 20,
            log_queue_bytes: 64 << 20,
            log_journal_bytes: 16 << 20,
            log_reclaim_bytes: 64 << 20,
            state_write_buffer_bytes: 16 << 20,
            block_cache_bytes: 16 << 20,
        }
    }
}
