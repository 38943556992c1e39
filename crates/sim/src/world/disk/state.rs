//! Stores the disks of all simulated hosts.

use std::collections::BTreeMap;

use super::device::Device;
use crate::world::host::HostId;
use crate::world::rng::Random;

/// The disks of all hosts.
pub(crate) struct Disks {
    seed: u64,
    pub(super) hosts: BTreeMap<HostId, Device>,
}

impl Disks {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, hosts: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, host: HostId) {
        let random = Random::new(self.seed, &format!("disk {}", host.0));
        self.hosts.insert(host, Device::new(random));
    }

    pub(crate) fn release_locks(&mut self, host: HostId) {
        if let Some(device) = self.hosts.get_mut(&host) {
            device.locks.clear();
        }
    }

    pub(crate) fn latency(&self, host: HostId) -> std::time::Duration {
        self.hosts.get(&host).map(|device| device.latency).unwrap_or_default()
    }

    pub(crate) fn slowness(&self, host: HostId) -> u32 {
        self.hosts.get(&host).map_or(1, |device| device.slow.factor())
    }

    /// Returns true once after the power of `host` has failed during a disk operation.
    pub(crate) fn take_power_failure(&mut self, host: HostId) -> bool {
        let device = self.hosts.get_mut(&host);
        device.is_some_and(|device| std::mem::take(&mut device.failed))
    }
}
