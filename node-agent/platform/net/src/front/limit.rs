//! Connection limits.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Limits a server's open connections, in total and for each client address. Clones share the limits, so several ports
/// can use the same ones.
#[derive(Debug, Clone)]
pub struct ConnectionLimit {
    all: Arc<Semaphore>,
    size: Arc<Mutex<Size>>,
    per_address: Arc<PerAddress>,
}

#[derive(Debug)]
struct Size {
    total: usize,
    /// By how many the open connections exceed a lowered limit. That many permits are not returned.
    excess: usize,
}

#[derive(Debug)]
struct PerAddress {
    /// 0 means unlimited; connections are then not counted.
    max: AtomicU32,
    open: Mutex<BTreeMap<IpAddr, u32>>,
}

/// Allows one connection to be open. Dropping it frees the slot.
#[derive(Debug)]
pub struct Permit {
    one: Option<OwnedSemaphorePermit>,
    size: Arc<Mutex<Size>>,
    of_address: Option<AddressSlot>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut size = self.size.lock();
        if let Some(one) = self.one.take().filter(|_| size.excess > 0) {
            size.excess -= 1;
            one.forget();
        }
    }
}

#[derive(Debug)]
struct AddressSlot {
    address: IpAddr,
    limit: Arc<PerAddress>,
}

impl Drop for AddressSlot {
    fn drop(&mut self) {
        let mut open = self.limit.open.lock();
        if let Some(count) = open.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.address);
            }
        }
    }
}

impl ConnectionLimit {
    /// Allows `connections_max` connections in total, and `per_address_max` from each address. A `per_address_max` of 0
    /// means unlimited.
    #[must_use]
    pub fn new(connections_max: usize, per_address_max: u32) -> Self {
        let total = connections_max.min(Semaphore::MAX_PERMITS);
        Self {
            all: Arc::new(Semaphore::new(total)),
            size: Arc::new(Mutex::new(Size { total, excess: 0 })),
            per_address: Arc::new(PerAddress {
                max: per_address_max.into(),
                open: Mutex::default(),
            }),
        }
    }

    /// Changes the limits. Open connections stay open, even if they exceed the new limits.
    pub fn set(&self, connections_max: usize, per_address_max: u32) {
        self.per_address.max.store(per_address_max, Ordering::Relaxed);
        let total = connections_max.min(Semaphore::MAX_PERMITS);
        let mut size = self.size.lock();
        let issued = size.total + size.excess;
        self.all.add_permits(total.saturating_sub(issued));
        let excess = issued.saturating_sub(total);
        (size.total, size.excess) = (total, excess - self.all.forget_permits(excess));
    }

    /// The permit for a connection from `address`; none if a limit is reached.
    #[must_use]
    pub fn permit(&self, address: IpAddr) -> Option<Permit> {
        let one = self.all.clone().try_acquire_owned().ok()?;
        self.with_address(one, address)
    }

    /// Like [`ConnectionLimit::permit`], but waits up to `wait` for a free slot if the total limit is reached.
    pub async fn permit_within(&self, wait: Duration, address: IpAddr) -> Option<Permit> {
        let one = tokio::time::timeout(wait, self.all.clone().acquire_owned()).await;
        self.with_address(one.ok()?.ok()?, address)
    }

    fn with_address(&self, one: OwnedSemaphorePermit, address: IpAddr) -> Option<Permit> {
        let mut permit = Permit {
            one: Some(one),
            size: self.size.clone(),
            of_address: None,
        };
        let limit = &self.per_address;
        permit.of_address = match limit.max.load(Ordering::Relaxed) {
            0 => None,
            max => {
                let mut open = limit.open.lock();
                let count = open.entry(address).or_default();
                if *count >= max {
                    return None;
                }
                *count += 1;
                Some(AddressSlot {
                    address,
                    limit: limit.clone(),
                })
            }
        };
        Some(permit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_connections_free_their_slots() {
        let (ada, bob) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let limit = ConnectionLimit::new(3, 2);
        let first = limit.permit(ada).unwrap();
        let _second = limit.permit(ada).unwrap();
        assert!(limit.permit(ada).is_none(), "two of one address");
        let _third = limit.permit(bob).unwrap();
        assert!(limit.permit(bob).is_none(), "three in all");
        drop(first);
        assert!(limit.permit(ada).is_some());
        assert!(ConnectionLimit::new(9, 0).permit(ada).is_some());
    }

    #[tokio::test]
    async fn client_waits_for_a_free_slot() {
        let address = IpAddr::from([192, 0, 2, 1]);
        let limit = ConnectionLimit::new(1, 0);
        let permit = limit.permit(address).unwrap();
        assert!(limit.permit_within(Duration::ZERO, address).await.is_none());
        let waits = limit.permit_within(Duration::from_secs(60), address);
        let (waited, ()) = tokio::join!(waits, async { drop(permit) });
        assert!(waited.is_some());
    }

    #[test]
    fn a_lowered_limit_keeps_open_connections_and_admits_new_ones_only_below_it() {
        let (limit, client) = (ConnectionLimit::new(3, 0), IpAddr::from([127, 0, 0, 1]));
        let mut open: Vec<_> = (0..3).map(|_| limit.permit(client).unwrap()).collect();
        limit.set(1, 0);
        open.truncate(1);
        assert!(limit.permit(client).is_none());
        limit.set(2, 0);
        let second = limit.permit(client);
        assert!(second.is_some() && limit.permit(client).is_none());
    }
}
