//! The steps of a migration, in order. All of them block on the disk; do not call them from async tasks.

use crate::convert::Converter;
use crate::directory::Directory;
use crate::error::{MigrateError, ShareError};
use crate::keys::{Keys, SealConfig};
use crate::new_log::NewLog;
use crate::replay::OldNode;
use crate::verify;
use holdfast_crypto::{Share, ShareCheck};
use std::path::{Path, PathBuf};

/// What a migration is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It copies the old files and replays the old log.
    Reading,
    /// It writes the new files.
    Converting,
    /// It reads the new files back.
    Verifying,
    /// It exchanges the files.
    Replacing,
}

impl Phase {
    pub(crate) const RECORDS_PER_STEP: u64 = 64;
}

/// Called between the steps that change the disk, with the number of records that the phase has processed.
pub type Progress<'a> = &'a mut dyn FnMut(Phase, u64);

/// What was converted and verified.
#[derive(Debug)]
pub struct Report {
    /// Number of records in the new files.
    pub records: u64,
    /// Number of nodes in the cluster.
    pub nodes: usize,
    /// What the operator must look at.
    pub warnings: Vec<String>,
}

/// A migration of one data directory. Dropping it before [`Migration::finish`] leaves the directory as it was.
pub struct Migration {
    /// `None` once the new files are verified. Dropped first, because its files are in the directory.
    source: Option<(OldNode, SealConfig)>,
    shares: Vec<Share>,
    directory: Directory,
}

impl Migration {
    /// Locks the directory and reads it, or continues an interrupted migration.
    ///
    /// # Errors
    /// If the directory is in use, has no data of format 0, or has lost data.
    pub fn open(
        dir: &Path,
        allow_data_loss: bool,
        progress: Progress<'_>,
    ) -> Result<Self, MigrateError> {
        let directory = Directory::lock(dir)?;
        let mut source = None;
        if !directory.is_committed() {
            let node = OldNode::open(&directory.copy_old(progress)?)?;
            if node.lost > 0 && !allow_data_loss {
                return Err(MigrateError::LostWrites(node.lost));
            }
            node.own_id()?;
            let config = SealConfig::of(&node)?;
            source = Some((node, config));
        }
        Ok(Self { source, shares: Vec::new(), directory })
    }

    /// How many more shares [`Migration::convert`] needs.
    #[must_use]
    pub fn missing_shares(&self) -> usize {
        let needed = self.source.as_ref().map_or(0, |(_, config)| config.shares.threshold());
        usize::from(needed).saturating_sub(self.shares.len())
    }

    /// Takes a share. A repeated one counts once.
    pub fn add_share(&mut self, text: &str) -> Result<(), ShareError> {
        let Some((_, config)) = &self.source else {
            return Ok(());
        };
        let share = Share::parse(text)?;
        let ShareCheck::Member { index } = config.shares.check(&share) else {
            return Err(ShareError::Wrong);
        };
        if self.shares.iter().all(|known| known.index() != index) {
            self.shares.push(share);
        }
        Ok(())
    }

    /// Writes and verifies the new files. Returns `None` if an interrupted migration has done that.
    ///
    /// # Errors
    /// If shares are missing, the old data is corrupt, or the disk fails.
    pub fn convert(&mut self, progress: Progress<'_>) -> Result<Option<Report>, MigrateError> {
        let Some((node, config)) = &self.source else {
            return Ok(None);
        };
        let (given, needed) = (self.shares.len(), usize::from(config.shares.threshold()));
        if given < needed {
            return Err(MigrateError::TooFewShares { given, needed });
        }
        let keys = Keys::unseal(node, config, &self.shares)
            .ok_or(MigrateError::Corrupt("the key ring"))?;
        let mut converter = Converter::new(node, &keys, config.created_ms)?;

        progress(Phase::Converting, 0);
        let new_files = self.directory.staged("new");
        let mut log = NewLog::create(&new_files, node, config, &keys)?;
        let mut records = 0;
        converter.for_each(|record| {
            records += 1;
            if records % Phase::RECORDS_PER_STEP == 0 {
                progress(Phase::Converting, records);
            }
            log.add(record)
        })?;
        log.finish(&new_files)?;

        let nodes = node.membership.members.len();
        let scratch = (nodes > 1).then(|| self.directory.staged("check"));
        let state = verify::apply_log(&new_files, scratch.as_deref(), progress)?;
        let mut warnings = verify::read_back(state, &self.shares, &mut converter, progress)?;
        warnings.append(&mut converter.warnings);
        if node.lost > 0 {
            warnings.push(format!(
                "{} transactions are lost, and those that depended on them",
                node.lost
            ));
        }
        self.source = None;
        Ok(Some(Report { records, nodes, warnings }))
    }

    /// Replaces the old files by the new ones. Returns where the old ones are.
    ///
    /// # Errors
    /// If the disk fails. Another migration then completes this one.
    ///
    /// # Panics
    /// If [`Migration::convert`] has not succeeded.
    pub fn finish(mut self, progress: Progress<'_>) -> Result<PathBuf, MigrateError> {
        assert!(self.source.is_none(), "the new files are verified");
        self.directory.exchange(progress)
    }
}
