//! Reads a continuous backup from its destination, for `operator check` and the restore drill. Any node can do this, and
//! it does not rely on what the leader believes it has written.

use super::archive_status::ArchiveStatus;
use crate::download::SavedFile;
use crate::snapshots::READ_TIME;
use futures::TryFutureExt as _;
use futures::stream::{self, BoxStream, StreamExt as _};
use holdfast_barrier::Freshness;
use holdfast_barrier::snapshot::continuous::{
    ArchiveCatalog, BundleWriter, LogProgress, RestorePlan, RestorePoint, Segment, SegmentName,
};
use holdfast_contract::Refusal;
use holdfast_core::Core;
use holdfast_types::rfc3339;
use holdfast_wire::ArchiveProbe;

/// Number of segments that are fetched at once.
const FETCHED_AT_ONCE: usize = 8;

/// The newest base of a schedule, and the segments after it.
pub(crate) struct SavedArchive {
    folder: SavedFile,
    plan: RestorePlan,
}

impl SavedArchive {
    /// Lists the newest base and its segments. `sibling` is any file of the schedule.
    pub(crate) async fn list(
        core: &Core,
        schedule: &str,
        sibling: &SavedFile,
    ) -> Result<Self, Refusal> {
        let status = ArchiveStatus::load(&mut core.begin_local()?, schedule)?;
        let anchor = status.anchor().ok_or_else(|| {
            Refusal::Invalid(
                "the schedule has no continuous backup with a base snapshot yet".to_owned(),
            )
        })?;
        let folder = sibling.at(status.folder);
        let mut names = folder.segments_from(&anchor.time).await.map_err(Refusal::Unavailable)?;
        names.retain(|name| name.chain == anchor.chain && (!name.is_anchor() || *name == anchor));
        if !names.contains(&anchor) {
            return Err(Refusal::Invalid(format!("{anchor} is missing")));
        }
        let paths = names
            .iter()
            .map(|name| format!("{}{name}", folder.url))
            .chain(anchor.base_path(&folder.url));
        let plan = ArchiveCatalog::new(&paths.collect(), None).plan(RestorePoint::Latest);
        Ok(Self { folder, plan: plan.map_err(|why| Refusal::Invalid(why.to_string()))? })
    }

    fn file(&self, name: &SegmentName) -> SavedFile {
        self.folder.at(format!("{}{name}", self.folder.url))
    }

    /// Finds a damaged anchor, and a base that was truncated or replaced.
    async fn check_base(&self) -> Result<(), String> {
        let (name, url) = (&self.plan.objects[0], &self.plan.base);
        let file = self.file(name).segment().await?;
        let anchor =
            Segment::parse_named(name, &file).map_err(|fault| format!("{name} {fault}"))?;
        match self.folder.at(url.clone()).tail().await {
            Ok(end) if anchor.is_anchor_of(&end) => Ok(()),
            Ok(_) => Err(format!("{url} was truncated or replaced")),
            Err(why) => Err(format!("cannot read {url}: {why}")),
        }
    }

    /// Checks the end of the base, the names of all segments and the content of the last one, and looks for later changes in
    /// this node's log.
    pub(crate) async fn probe(
        core: &Core,
        schedule: &str,
        sibling: &SavedFile,
    ) -> Result<ArchiveProbe, Refusal> {
        let began_ms = core.begin_local()?.now_ms();
        // The listing of a directory can miss a file that is added meanwhile, and have the next one.
        let list = || Self::list(core, schedule, sibling);
        let archive = list().or_else(|_| list()).await?;
        archive.check_base().await.map_err(Refusal::Invalid)?;
        let last = archive.plan.objects.iter().max().expect("a plan has an anchor");
        let file = archive.file(last).segment().await.map_err(Refusal::Unavailable)?;
        let segment = Segment::parse_named(last, &file)
            .map_err(|fault| Refusal::Invalid(format!("{last} {fault}")))?;
        let mut txn = core.begin(Freshness::Linearizable, READ_TIME).await?;
        let mut archived_ms = txn.calendar().time_ms(last.date());
        if let Some(mut later) = txn.resume_chain(&segment)? {
            while later.changed_ms().is_none()
                && later.read(&**core.barrier.replica()).map_err(|fault| core.fault(&fault))?
                    == LogProgress::Behind
            {}
            archived_ms = later.changed_ms().unwrap_or(later.time_ms());
        }
        Ok(ArchiveProbe::Found {
            time: rfc3339(last.date()),
            index: last.upto,
            lag_ms: began_ms.saturating_sub(archived_ms),
        })
    }

    /// Streams the archive as a bundle. The restore checks the segments, because a response that has begun cannot name a
    /// damaged one.
    pub(crate) fn bundle(self) -> BoxStream<'static, Result<Vec<u8>, String>> {
        let (start, base) =
            (BundleWriter::new(&self.plan).start(), self.folder.at(self.plan.base.clone()));
        let segments = stream::iter(self.plan.objects.clone()).map(move |name| {
            let file = self.file(&name);
            async move { Ok(BundleWriter::frame(&name, &file.segment().await?)) }
        });
        stream::iter([Ok(start)])
            .chain(segments.buffered(FETCHED_AT_ONCE))
            .chain(stream::iter([Ok(BundleWriter::BEFORE_BASE.to_vec())]))
            .chain(base.parts())
            .boxed()
    }
}
