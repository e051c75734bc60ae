//! Layout oracle, invariant P2: each epoch has one layout, and later layouts keep earlier buckets.
//!
//! Layouts are sampled at every fault and while the simulator waits for a condition. Two layouts
//! for one epoch are a split brain.

use std::collections::BTreeMap;
use std::sync::Arc;

use peerage_core::cluster::Layout;

use crate::machines::Hosts;
use crate::oracle::GroundTruth;
use crate::scenario::Place;

/// The layouts observed so far.
#[derive(Debug, Default)]
pub(crate) struct Layouts {
    by_epoch: BTreeMap<u64, Arc<Layout>>,
    /// The last layout of each node that passed the check.
    last: BTreeMap<Place, Arc<Layout>>,
}

impl Layouts {
    /// Compares the nodes' current layouts with each other and with earlier ones.
    pub(crate) fn sample(&mut self, hosts: &Hosts, truth: &mut GroundTruth) {
        for (place, host) in hosts.iter().enumerate() {
            if let Some(text) = host.layout().and_then(|layout| self.broken(place, layout)) {
                truth.violate("P2 each epoch has one layout", text);
            }
        }
    }

    /// Checks a node's layout and describes any violation.
    fn broken(&mut self, place: Place, layout: &Arc<Layout>) -> Option<String> {
        // A node's layout is usually unchanged, so skip comparing it again.
        if self.last.get(&place).is_none_or(|last| !Arc::ptr_eq(last, layout)) {
            let known = self.by_epoch.entry(layout.epoch).or_insert_with(|| Arc::clone(layout));
            if known != layout {
                let text = format!(
                    "n{} disagrees with other nodes about layout {}",
                    place + 1,
                    layout.epoch
                );
                return Some(text);
            }
            self.last.insert(place, Arc::clone(layout));
        }
        let (_, newest) = self.by_epoch.last_key_value()?;
        if newest.epoch == layout.epoch {
            return None;
        }
        let names = newest.buckets.by_name();
        let lost = layout.buckets.by_name().into_keys().find(|name| !names.contains_key(name));
        lost.map(|name| format!("layout {} has lost the bucket {name}", newest.epoch))
    }
}

#[cfg(test)]
mod tests {
    use peerage_core::api::BucketChange;
    use peerage_core::cluster::ClusterId;

    use super::*;

    #[test]
    fn conflicting_layouts_and_a_lost_bucket_are_violations() {
        let first = Layout::bootstrap(ClusterId([1; 16]), 4, 1, BTreeMap::new());
        let with = |epoch, name: &str| {
            let mut layout = Layout { epoch, ..first.clone() };
            let (name, creates) = (name.to_owned(), true);
            let change = BucketChange { name, creates, ..BucketChange::default() };
            layout.buckets.change(&change, 1).expect("it can be made");
            Arc::new(layout)
        };
        let mut layouts = Layouts::default();
        assert_eq!(layouts.broken(0, &Arc::new(first.clone())), None);
        assert_eq!(layouts.broken(0, &with(2, "a")), None);
        assert_eq!(layouts.broken(1, &with(2, "a")), None);
        assert!(layouts.broken(1, &with(2, "b")).is_some());
        assert_eq!(layouts.broken(1, &with(3, "b")), None);
        assert!(layouts.broken(0, &with(2, "a")).is_some_and(|text| text.contains("lost")));
    }
}
