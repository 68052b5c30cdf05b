//! Blocking snapshot reads for the VM's thread. The snapshot itself lives in an async task.

use std::cell::OnceCell;
use std::sync::Arc;

use sendoff_core::barrier::{BarrierId, Outcomes, Page, Status};
use sendoff_core::step::{Item, ItemQuery, StepSnapshot, StepStore};
use sendoff_core::{Error, ErrorKind, Result};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::failure::HostError;
use crate::vm::Guard;

type Reply<T> = oneshot::Sender<Result<T>>;

/// A read request.
enum Request {
    Item { tenant: String, key: Vec<u8>, reply: Reply<Option<Item>> },
    Items { tenant: String, query: ItemQuery, reply: Reply<Vec<Item>> },
    Status { id: BarrierId, reply: Reply<Option<Status>> },
    Outcomes { page: Page, reply: Reply<Option<Outcomes>> },
}

/// The VM thread's handle to its snapshot, which opens at the first read and closes on drop.
pub(crate) struct Reader {
    runtime: Handle,
    store: Arc<dyn StepStore>,
    snapshot: OnceCell<(mpsc::Sender<Request>, JoinHandle<()>)>,
}

impl Drop for Reader {
    fn drop(&mut self) {
        if let Some((_, task)) = self.snapshot.get() {
            task.abort();
        }
    }
}

impl Reader {
    pub(crate) fn new(runtime: &Handle, store: &Arc<dyn StepStore>) -> Self {
        let (runtime, store) = (runtime.clone(), Arc::clone(store));
        Self { runtime, store, snapshot: OnceCell::new() }
    }

    pub(crate) fn barrier_operations_max(&self) -> Option<usize> {
        self.store.barrier_operations_max()
    }

    fn requests(&self) -> &mpsc::Sender<Request> {
        let begin = || {
            let (requests, queue) = mpsc::channel(1);
            (requests, self.runtime.spawn(serve(Arc::clone(&self.store), queue)))
        };
        &self.snapshot.get_or_init(begin).0
    }

    /// Blocks on a future, for at most the call's remaining wall time.
    pub(crate) fn wait<T>(
        &self,
        guard: &Guard,
        activity: &str,
        what: impl Future<Output = T>,
    ) -> Result<T, HostError> {
        let waited =
            self.runtime.block_on(async { tokio::time::timeout(guard.time_left(), what).await });
        waited.map_err(|_| guard.waited_too_long(activity))
    }

    fn request<T>(
        &self,
        guard: &Guard,
        request: impl FnOnce(Reply<T>) -> Request,
    ) -> Result<T, HostError> {
        let (reply, answer) = oneshot::channel();
        let ended = || Error::new(ErrorKind::Unexpected, "reading a step's snapshot");
        let response = async {
            self.requests().send(request(reply)).await.map_err(|_| ended())?;
            answer.await.map_err(|_| ended())?
        };
        Ok(self.wait(guard, "waiting for the store", response)??)
    }

    pub(crate) fn item(
        &self,
        guard: &Guard,
        tenant: &str,
        key: &[u8],
    ) -> Result<Option<Item>, HostError> {
        let (tenant, key) = (tenant.to_owned(), key.to_vec());
        self.request(guard, |reply| Request::Item { tenant, key, reply })
    }

    pub(crate) fn items(
        &self,
        guard: &Guard,
        tenant: &str,
        query: &ItemQuery,
    ) -> Result<Vec<Item>, HostError> {
        let (tenant, query) = (tenant.to_owned(), query.clone());
        self.request(guard, |reply| Request::Items { tenant, query, reply })
    }

    pub(crate) fn status(
        &self,
        guard: &Guard,
        id: &BarrierId,
    ) -> Result<Option<Status>, HostError> {
        let id = id.clone();
        self.request(guard, |reply| Request::Status { id, reply })
    }

    pub(crate) fn outcomes(
        &self,
        guard: &Guard,
        page: Page,
    ) -> Result<Option<Outcomes>, HostError> {
        self.request(guard, |reply| Request::Outcomes { page, reply })
    }
}

async fn serve(store: Arc<dyn StepStore>, mut requests: mpsc::Receiver<Request>) {
    let Some(first) = requests.recv().await else { return };
    let mut snapshot = match store.snapshot().await {
        Ok(snapshot) => snapshot,
        Err(error) => return refuse(first, error),
    };
    answer(snapshot.as_mut(), first).await;
    while let Some(request) = requests.recv().await {
        answer(snapshot.as_mut(), request).await;
    }
}

/// Serves one read. The reply is dropped if the caller has timed out.
async fn answer(snapshot: &mut (dyn StepSnapshot + '_), request: Request) {
    match request {
        Request::Item { tenant, key, reply } => {
            drop(reply.send(snapshot.item(&tenant, &key).await));
        }
        Request::Items { tenant, query, reply } => {
            drop(reply.send(snapshot.items(&tenant, &query).await));
        }
        Request::Status { id, reply } => drop(reply.send(snapshot.barrier_status(&id).await)),
        Request::Outcomes { page, reply } => {
            drop(reply.send(snapshot.barrier_outcomes(&page).await));
        }
    }
}

fn refuse(request: Request, error: Error) {
    match request {
        Request::Item { reply, .. } => drop(reply.send(Err(error))),
        Request::Items { reply, .. } => drop(reply.send(Err(error))),
        Request::Status { reply, .. } => drop(reply.send(Err(error))),
        Request::Outcomes { reply, .. } => drop(reply.send(Err(error))),
    }
}
