//! The last step of `verify`: finds the collections whose pages do not form whole trees.
//!
//! A scan reads the smaller collections itself, and leaves out those that are broken or large.

use std::collections::BTreeSet;

use peerage_client::Call;
use peerage_core::limits::PAGE_KEYS_MAX;

use crate::cli::client::Client;
use crate::cli::data::salvage;
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::tools::client::retry;
use crate::tools::pages::{self, FullPage};
use crate::tools::parts;

/// The bucket and key of each damaged collection.
pub(super) fn damaged(client: &mut Client) -> Result<Vec<(String, Vec<u8>)>, Failure> {
    let listed = client.call(&Call::read("BUCKETS"))?.objects("buckets");
    let listed = listed.into_iter().flatten().filter_map(|bucket| bucket.text("name"));
    let (progress, mut damaged) = (Progress::start("verify collections", None), Vec::new());
    for bucket in listed.chain(pages::databases()).collect::<BTreeSet<_>>() {
        let count = Call::read("COUNT").json("upper_bound", "true").text("bucket", &bucket);
        let count = retry::call_unless(client, &count, &["no_bucket"])?;
        let mut next = (count.and_then(|it| it.number("count")) > Some(0)).then_some(0);
        while let Some(cursor) = next {
            let scan = pages::with_siblings(Call::scan(cursor, PAGE_KEYS_MAX as u64));
            let page = FullPage::of(&retry::call(client, &scan.text("bucket", &bucket))?)?;
            for key in page.large.keys().map(|&index| &page.records[index].key) {
                match check(client, &bucket, key) {
                    Err(Failure::Damaged(_)) => damaged.push((bucket.clone(), key.clone())),
                    checked => checked?,
                }
            }
            progress.advance(page.records.len() as u64, page.records.len() as u64);
            next = page.next;
        }
    }
    progress.finish();
    Ok(damaged)
}

/// Has the leader read every page of a collection, unless that is replaced meanwhile.
fn check(client: &mut Client, bucket: &str, key: &[u8]) -> Result<(), Failure> {
    let first = salvage::inspection(key, "check").text("bucket", bucket);
    let mut answer = parts::read_part(client, key, &first)?;
    while let Some(cursor) = answer.and_then(|it| it.text("cursor")) {
        answer = parts::read_part(client, key, &first.clone().text("cursor", &cursor))?;
    }
    Ok(())
}
