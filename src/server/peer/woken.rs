//! Spares the branches of a long-lived `select!` the wake-ups of the other branches.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

struct Branch {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for Branch {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

/// Polls a future only after it has asked for that. It must stay in the task that first polls it.
pub(super) async fn when_woken<T>(future: impl Future<Output = T>) -> T {
    let task = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let branch = Arc::new(Branch { is_woken: AtomicBool::new(true), task });
    let (waker, mut future) = (Waker::from(Arc::clone(&branch)), pin!(future));
    poll_fn(|_| {
        if branch.is_woken.swap(false, Ordering::Acquire) {
            future.as_mut().poll(&mut Context::from_waker(&waker))
        } else {
            Poll::Pending
        }
    })
    .await
}
