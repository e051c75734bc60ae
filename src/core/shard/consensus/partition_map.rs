//! Collections that find a partition by its number, without a search.

use std::collections::VecDeque;

use crate::hash::PartitionId;

#[derive(Debug)]
pub(super) struct PartitionMap<T>(Vec<Option<T>>);

/// A queue that holds each partition at most once.
#[derive(Debug, Default)]
pub(super) struct PartitionQueue {
    order: VecDeque<PartitionId>,
    members: PartitionMap<()>,
}

impl<T> Default for PartitionMap<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> PartitionMap<T> {
    pub(super) fn get(&self, id: PartitionId) -> Option<&T> {
        self.0.get(usize::from(id.0))?.as_ref()
    }

    pub(super) fn get_mut(&mut self, id: PartitionId) -> Option<&mut T> {
        self.0.get_mut(usize::from(id.0))?.as_mut()
    }

    #[inline]
    pub(super) fn entry(&mut self, id: PartitionId) -> &mut Option<T> {
        let index = usize::from(id.0);
        if index >= self.0.len() {
            self.0.resize_with(index + 1, || None);
        }
        &mut self.0[index]
    }

    pub(super) fn remove(&mut self, id: PartitionId) -> Option<T> {
        self.0.get_mut(usize::from(id.0))?.take()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (PartitionId, &T)> {
        self.0.iter().zip(0..).filter_map(|(value, id)| Some((PartitionId(id), value.as_ref()?)))
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = PartitionId> {
        self.iter().map(|(id, _)| id)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flatten()
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().flatten()
    }
}

impl PartitionQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub(super) fn contains(&self, id: PartitionId) -> bool {
        self.members.get(id).is_some()
    }

    #[inline(always)]
    pub(super) fn push(&mut self, id: PartitionId) {
        if self.members.entry(id).replace(()).is_none() {
            self.order.push_back(id);
        }
    }

    pub(super) fn extend(&mut self, ids: impl IntoIterator<Item = PartitionId>) {
        ids.into_iter().for_each(|id| self.push(id));
    }

    pub(super) fn pop(&mut self) -> Option<PartitionId> {
        let id = self.order.pop_front()?;
        self.members.remove(id);
        Some(id)
    }
}
