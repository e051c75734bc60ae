//! Copies what has changed in large collections.
//!
//! A walk descends only into the pages whose version the copy lacks. It stores a page after all
//! pages below it, so the next attempt can trust what an interrupted one has stored.

use std::collections::BTreeSet;

use bytes::Bytes;
use peerage_client::Call;
use peerage_core::api::collection::Kind;
use peerage_core::api::collection::paged::PageVersion;

use super::recorder::Recorder;
use crate::tools::backup::directory::pages::Label;
use crate::tools::backup::directory::records::{Op, Value};
use crate::tools::backup::snapshots::{Placement, Snapshots, Stop};
use crate::tools::client::Client;
use crate::tools::failure::Failure;
use crate::tools::pages::Version;
use crate::tools::parts;

/// The pages that are asked for at once.
const PIPELINE_MAX: usize = 64;

/// Copies the collections of one bucket.
pub(super) struct Walk<'a, 'r> {
    pub(super) client: &'a mut Client,
    pub(super) recorder: &'a mut Recorder<'r>,
    pub(super) snapshots: &'a mut Snapshots,
    pub(super) bucket: Placement<'a>,
    /// The keys of which a page is missing or wrong.
    pub(super) broken: BTreeSet<Vec<u8>>,
}

#[derive(Clone, Copy)]
struct Wanted<'k> {
    key: &'k [u8],
    page: PageVersion,
    /// The page of the copy that is likely to have most of its contents.
    base: u64,
}

impl Walk<'_, '_> {
    /// Returns the keys that it could not copy.
    pub(super) fn run(mut self) -> Result<BTreeSet<Vec<u8>>, Stop> {
        let (heads, mut anchors) =
            (self.recorder.chain.heads_to_copy(self.bucket.name), Vec::new());
        for (key, head) in &heads {
            self.recorder.select(self.bucket.name, self.bucket.bucket.is_single_partition())?;
            let kind = head.kind.as_deref().and_then(Kind::from_name);
            if let Some(page) = kind.and_then(|kind| PageVersion::of_head(kind, &head.value)) {
                self.recorder.begin_pages(key, &page.name())?;
                anchors.extend(self.lacking(key, vec![page]));
            } else {
                self.snapshots.renew(self.client)?;
                match self.copy_convergent(key) {
                    Err(Failure::Damaged(_)) => self.broken.extend([key.clone()]),
                    copied => copied?,
                }
            }
        }
        self.copy(&anchors)?;
        Ok(self.broken)
    }

    /// Copies these pages, and what is lacking below them.
    fn copy(&mut self, wanted: &[Wanted<'_>]) -> Result<(), Stop> {
        for batch in wanted.chunks(PIPELINE_MAX) {
            self.snapshots.renew(self.client)?;
            let names: Vec<_> = batch.iter().map(|it| (it.key, it.page.name())).collect();
            let pages: Vec<Bytes> = self.snapshots.pages(self.client, self.bucket, &names)?;
            let mut below = Vec::new();
            for (&Wanted { key, page, .. }, stored) in batch.iter().zip(&pages) {
                match page.children(stored.clone()) {
                    Some(children) => below.extend(self.lacking(key, children)),
                    None => self.broken.extend([key.to_vec()]),
                }
            }
            self.copy(&below)?;
            for (&Wanted { key, page, base }, stored) in batch.iter().zip(&pages) {
                if !self.broken.contains(key) {
                    let label =
                        Label { number: page.number(), version: page.version().into(), base };
                    self.recorder.write_page(key, label, stored)?;
                }
            }
        }
        Ok(())
    }

    /// Those of some neighbours that the copy lacks. A new page was split off the one before it,
    /// so the last comes first, while the copy still has what that page held.
    fn lacking<'k>(&self, key: &'k [u8], neighbours: Vec<PageVersion>) -> Vec<Wanted<'k>> {
        let (copy, mut base, mut wanted) = (self.recorder.chain.pages_of(key), None, Vec::new());
        for page in neighbours {
            let known = copy.version_of(page.number());
            base = known.map(|_| page.number()).or(base);
            if known != Some(page.version().into()) {
                wanted.push(Wanted { key, page, base: base.unwrap_or(page.number()) });
            }
        }
        wanted.reverse();
        wanted
    }

    /// Nothing tells which chunks of a convergent collection have changed. So it is read whole, and
    /// each part is compared with the former one.
    fn copy_convergent(&mut self, key: &[u8]) -> Result<(), Failure> {
        let name = self.bucket.name;
        let found =
            parts::download_live(self.client, key, &|call: Call| call.text("bucket", name))?;
        let mut value = Value::Gone;
        if let Some(found) = found {
            self.recorder.begin_pages(key, &[])?;
            found.each(|part, version| {
                let label = Label { number: part.number, version: 0, base: part.number };
                self.recorder.write_page(key, label, &version.value)?;
                value = Value::Parts(Version { value: part.count.to_le_bytes().into(), ..version });
                Ok(())
            })?;
        }
        self.recorder.write(Op::Change, key, &value.encode())
    }
}
