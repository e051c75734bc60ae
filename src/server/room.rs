//! Measures how much more this node can store, for INFO and the plans of ring changes.

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

use peerage_core::cluster::ring::{Footprint, Room};
use peerage_core::limits::SWEEP_MS;
use peerage_core::store::reserve_bytes;
use tokio::task::spawn_blocking;
use tokio::time::{Duration, sleep};

use super::data_dir::volume::Size;
use super::os::process;
use super::shared::Shared;
use super::threads::control::Control;

const INTERVAL: Duration = Duration::from_millis(SWEEP_MS);
/// The active and the spare segment, whose space no compaction frees.
const OPEN_SEGMENTS: u64 = 2;

/// Tells the control plane whenever the room has changed, forever.
pub(super) async fn watch(control: Rc<Control>) {
    let mut told: Option<Room> = None;
    let shared = &control.shared;
    shared.stats.gauges.set_process(process::sample(None));
    loop {
        // A file system that hangs must not stop the control plane.
        let folder = shared.config.data_dir.clone();
        let disk = spawn_blocking(move || Size::of(&folder).ok()).await.ok().flatten();
        shared.stats.gauges.set_process(process::sample(disk.flatten().map(|size| size.free)));
        let log_bytes = shared.stats.gauges.figure("storage_file_bytes");
        let is_filling = disk.flatten().is_some_and(|size| size.is_filling(log_bytes));
        shared.health.is_disk_filling.store(is_filling, Relaxed);
        if let Some(room) = disk.map(|disk| measure(shared, disk.unwrap_or(Size::AMPLE)))
            && told.is_none_or(|told| told.differs_from(&room))
        {
            told = Some(room);
            control.update(|cluster| cluster.set_room(room));
        }
        sleep(INTERVAL).await;
    }
}

fn measure(shared: &Shared, Size { free, total, .. }: Size) -> Room {
    let (gauges, budget) = (&shared.stats.gauges, shared.memory.budget());
    let segment = budget.segment_bytes(shared.config.segment_bytes);
    let live = gauges.figure("storage_live_bytes");
    let dead = gauges.figure("storage_file_bytes").saturating_sub(live + OPEN_SEGMENTS * segment);
    let usable = free.saturating_add(dead).saturating_sub(reserve_bytes(segment, total, 0));
    let stores = budget.stores as u64;
    let memory = stores / 1_000 * shared.health.fill_per_mille();
    let unless = |full: &str, bytes| if gauges.figure(full) > 0 { 0 } else { bytes };
    Room {
        used: Footprint { disk_bytes: live, memory_bytes: memory },
        free: Footprint {
            disk_bytes: unless("storage_full", usable),
            memory_bytes: unless("memory_full", stores.saturating_sub(memory)),
        },
    }
}
