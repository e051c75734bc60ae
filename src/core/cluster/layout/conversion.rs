//! The stages of a conversion in the layout. `shard/features/conversion/` does their work.

use crate::api::conversion::{Conversion, ConversionProgress, ConversionStep, Stage};
use crate::api::search::Definition;
use crate::api::{BucketChange, Concurrent, Fault, Subcode};
use crate::cluster::Layout;
use crate::hash::{BucketId, CURSOR_MARKS};

impl Layout {
    /// The conversion of a bucket, if one is under way.
    #[inline]
    pub(crate) fn conversion(&self, bucket: BucketId) -> Option<&Conversion> {
        self.extension.conversions.get(&bucket).filter(|conversion| conversion.stage != Stage::Done)
    }

    /// The tag of a bucket's scan cursors. A conversion changes it, because it reorders the keys.
    pub(crate) fn cursor_tag(&self, bucket: BucketId) -> u64 {
        let switches =
            self.extension.conversions.get(&bucket).map_or(0, |conversion| conversion.switches);
        (self.cluster.cursor_tag() - 1 + switches) % (CURSOR_MARKS - 1) + 1
    }

    /// Refuses any other change of a bucket during its conversion.
    pub(crate) fn check_not_converting(&self, name: &str) -> Result<(), Fault> {
        if self.conversion(BucketId::named(name)).is_none() {
            return Ok(());
        }
        let text = format!(
            "bucket {name} {}; nothing was changed; wait for that, or run `peerage \
             bucket cancel {name}`",
            Subcode::BucketConverting
        );
        Err(Fault::BadBucket { text })
    }

    /// Applies a step, and returns whether anything changed. A refused step changes nothing.
    pub(super) fn convert(
        &mut self,
        definition: &Definition,
        step: &ConversionStep,
    ) -> Result<bool, Fault> {
        let id = BucketId::named(&definition.bucket.name);
        if !self.buckets.exists(id) {
            return Err(Fault::NoBucket);
        }
        let mut state = self.extension.conversions.get(&id).cloned().unwrap_or_default();
        let stage = match (step, state.stage) {
            (&ConversionStep::Begin { to_single_partition }, _) => {
                if !self.prepare_conversion(&definition.bucket, to_single_partition)? {
                    return Ok(false);
                }
                (state.to_single_partition, state.failure) = (to_single_partition, None);
                Stage::Draining
            }
            (
                ConversionStep::Cancel { epoch: Some(epoch), .. }
                | ConversionStep::Checkpoint { epoch, .. }
                | ConversionStep::EndStage { epoch, .. },
                _,
            ) if *epoch != state.epoch => return Ok(false),
            (_, Stage::Done) | (ConversionStep::Cancel { .. }, Stage::Cleaning) => {
                return Ok(false);
            }
            (ConversionStep::Cancel { why, .. }, stage) => {
                state.failure = Some(why.clone());
                if stage == Stage::Draining { Stage::Done } else { Stage::Cleaning }
            }
            (ConversionStep::Checkpoint { progress, .. }, stage) => {
                // Otherwise two pending checkpoints would keep replacing each other.
                let rank =
                    |progress: &ConversionProgress| (progress.keys, progress.obstacle.is_some());
                if rank(progress) <= rank(&state.progress) {
                    return Ok(false);
                }
                state.progress = progress.clone();
                stage
            }
            (ConversionStep::EndStage { unix_ms, .. }, Stage::Draining) => {
                state.drained_ms = *unix_ms;
                Stage::Copying
            }
            (ConversionStep::EndStage { .. }, Stage::Copying) => {
                let single = &mut self.extension.partitioning.single;
                single.remove(&id);
                single.extend(state.to_single_partition.then_some(id));
                state.switches += 1;
                Stage::Cleaning
            }
            (ConversionStep::EndStage { .. }, Stage::Cleaning) => Stage::Done,
        };
        if stage != state.stage {
            (state.stage, state.epoch, state.progress) =
                (stage, self.epoch + 1, ConversionProgress::default());
        }
        self.extension.partitioning.close(id);
        if matches!(stage, Stage::Draining | Stage::Done) {
            self.extension.partitioning.closed.remove(&id);
        }
        self.extension.conversions.insert(id, state);
        Ok(true)
    }

    /// Returns whether a conversion has to begin.
    fn prepare_conversion(
        &mut self,
        bucket: &BucketChange,
        to_single: bool,
    ) -> Result<bool, Fault> {
        let (id, name) = (BucketId::named(&bucket.name), &bucket.name);
        if self.conversion(id).is_some_and(|conversion| conversion.to_single_partition == to_single)
        {
            return Ok(false);
        }
        self.check_not_converting(name)?;
        if self.is_single_partition(id) == to_single {
            return Ok(false);
        }
        if self.is_convergent(id)
            || to_single && self.buckets.policy_in_effect(id).view == Concurrent::Siblings
        {
            let text = format!(
                "bucket {name} keeps concurrent values, which a single partition cannot; nothing \
                 was changed"
            );
            return Err(Fault::BadBucket { text });
        }
        // This gives a numbered database its entry.
        self.change_bucket(bucket).map(|_| true)
    }
}
