//! Defines the individual steps of a fault plan (*acts*), and applies them to the simulated world.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_node::shards::directory_of;

use super::ambush::{TriggerAction, TriggeredFault};
use super::area;
use super::partition::Link;
use crate::client::operator::{LayoutChange, OperatorQueue, request_transfer};
use crate::cluster::{Cluster, DATA_DIR, OPERATOR_PORT};
use crate::world::net::Label;
use crate::world::{HostId, KillMode, Pause, Random, World};

/// One step of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultAction {
    /// Kills the process, or cuts the host's power.
    Kill(HostId, KillMode),
    /// The process begins a graceful shutdown. It is restarted like any process that exits.
    Terminate(HostId),
    /// Starts the process, unless it is already running.
    Start(HostId),
    /// The power fails after this many disk operations.
    FailPowerAfter(HostId, u64),
    /// These links are cut.
    Cut(Vec<Link>),
    /// These links heal.
    Heal(Vec<Link>),
    /// These links are cut for the members of one Raft group: a shard, or the root.
    CutGroup(ShardId, Vec<Link>),
    /// These links heal for the members of one Raft group.
    HealGroup(ShardId, Vec<Link>),
    /// All links of a host become this many times slower.
    SlowLinks(HostId, u32),
    /// The host's links return to normal speed.
    HastenLinks(HostId, u32),
    /// The connections between two hosts break.
    BreakBetween(HostId, HostId),
    /// The connections from one host to another break at one end. Bytes that were already sent
    /// arrive with this delay.
    BreakLate(HostId, HostId, Duration),
    /// The connections from one host to another break, and their last frames are sent again on the
    /// next one.
    RepeatFrames(HostId, HostId),
    /// The process or the whole host is paused for this time.
    Pause(HostId, Duration, Pause),
    /// All running hosts are suspended for this time, and the rest of the plan is postponed.
    Rest(Duration),
    /// The wall clock jumps by that many milliseconds.
    JumpClock(HostId, i64),
    /// The clock runs faster by this many parts per million.
    ClockRate(HostId, i64),
    /// Reverts a `JumpClock`.
    JumpBack(HostId, i64),
    /// Reverts a `ClockRate`.
    RateBack(HostId, i64),
    /// The disk becomes this many times slower.
    SlowDisk(HostId, u32),
    /// The disk returns to normal speed.
    HastenDisk(HostId, u32),
    /// The disk has only this many bytes of free space left.
    FillDisk(HostId, u64),
    /// The disk regains its free space.
    FreeSpace(HostId, u64),
    /// The process can open no further file.
    ExhaustFiles(HostId),
    /// The process can open files again.
    FreeFiles(HostId),
    /// The node's buffer pool is over its limit.
    FillBuffers(HostId),
    /// The node's buffer pool regains its memory.
    FreeBuffers(HostId),
    /// The node reads a wrong value from one key.
    CorruptMemory(HostId),
    /// The node reads the stored value again.
    RepairMemory(HostId),
    /// The next syncs fail.
    FailSyncs(HostId, u32),
    /// The next writes fail.
    FailWrites(HostId, u32),
    /// The next reads fail.
    FailReads(HostId, u32),
    /// The next writes are misdirected to a wrong location.
    StrayWrites(HostId, u32),
    /// One bit of some file changes.
    FlipBit(HostId),
    /// Some file disappears.
    LoseFile(HostId),
    /// The log or the engine loses a sector of its most recently synced data.
    LoseSector(HostId),
    /// The directory of a shard disappears.
    LoseShard(HostId, ShardId),
    /// A spare host becomes a node that asks to be added.
    Enlist(HostId),
    /// Asks the node to transfer leadership immediately, from its own host.
    Transfer(HostId),
    /// Queues a request for the simulated operator.
    Order(AdminOp),
    /// Arms a fault that triggers at a protocol step.
    Wait(TriggeredFault),
}

/// An administrative operation that the fault plan asks the operator to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminOp {
    /// Remove the node on this host, if it is a member.
    Remove(HostId),
    /// Remove the node on this host, and let a new node join from the same address.
    Replace(HostId),
    /// Let a new node on a spare host replace the voter on another host.
    Succeed {
        /// The host of the voter.
        old: HostId,
        /// The spare host.
        new: HostId,
    },
    /// Promote the node on this host to voter.
    Promote(HostId),
    /// Demote the node on this host to learner.
    Demote(HostId),
    /// Transfer leadership, to the node on this host or to any suitable one.
    Transfer(Option<HostId>),
    /// Change the shard layout.
    Shards(LayoutChange),
}

impl FaultAction {
    /// Returns the hosts that this step affects.
    pub fn hosts(&self) -> Vec<HostId> {
        match self {
            Self::Rest(_) | Self::Order(AdminOp::Transfer(None) | AdminOp::Shards(_)) => Vec::new(),
            Self::Cut(links)
            | Self::Heal(links)
            | Self::CutGroup(_, links)
            | Self::HealGroup(_, links) => {
                links.iter().flat_map(|(from, to)| [*from, *to]).collect()
            }
            Self::Wait(TriggeredFault { strike, .. }) => match strike {
                TriggerAction::Deafen(hosts)
                | TriggerAction::Isolate(hosts)
                | TriggerAction::Disconnect(hosts)
                | TriggerAction::Delay(hosts, _)
                | TriggerAction::PowerOffAll(hosts) => hosts.clone(),
                TriggerAction::Cut(links) => {
                    links.iter().flat_map(|(from, to)| [*from, *to]).collect()
                }
                TriggerAction::PowerOff
                | TriggerAction::PowerOffAfter(_)
                | TriggerAction::FailSync
                | TriggerAction::Pause
                | TriggerAction::Transfer(_) => Vec::new(),
            },
            Self::BreakBetween(one, two)
            | Self::BreakLate(one, two, _)
            | Self::RepeatFrames(one, two) => vec![*one, *two],
            Self::Kill(host, _)
            | Self::Terminate(host)
            | Self::Start(host)
            | Self::FailPowerAfter(host, _)
            | Self::SlowLinks(host, _)
            | Self::HastenLinks(host, _)
            | Self::Pause(host, ..)
            | Self::JumpClock(host, _)
            | Self::ClockRate(host, _)
            | Self::JumpBack(host, _)
            | Self::RateBack(host, _)
            | Self::SlowDisk(host, _)
            | Self::HastenDisk(host, _)
            | Self::FillDisk(host, _)
            | Self::FreeSpace(host, _)
            | Self::ExhaustFiles(host)
            | Self::FreeFiles(host)
            | Self::FillBuffers(host)
            | Self::FreeBuffers(host)
            | Self::CorruptMemory(host)
            | Self::RepairMemory(host)
            | Self::FailSyncs(host, _)
            | Self::FailWrites(host, _)
            | Self::FailReads(host, _)
            | Self::StrayWrites(host, _)
            | Self::FlipBit(host)
            | Self::LoseFile(host)
            | Self::LoseSector(host)
            | Self::LoseShard(host, _)
            | Self::Enlist(host)
            | Self::Transfer(host)
            | Self::Order(
                AdminOp::Remove(host)
                | AdminOp::Replace(host)
                | AdminOp::Promote(host)
                | AdminOp::Demote(host)
                | AdminOp::Transfer(Some(host)),
            ) => vec![*host],
            Self::Order(AdminOp::Succeed { old, new }) => vec![*old, *new],
        }
    }

    /// Applies this step, and returns true if its effect counts as a fault. A step that only arms a
    /// fault or queues an operator request is counted later, when it takes effect.
    pub fn carry_out(
        self,
        world: &mut World,
        cluster: &mut Cluster,
        operator_queue: &OperatorQueue,
        waiting: &mut Vec<TriggeredFault>,
    ) -> bool {
        let runs = self.hosts().iter().any(|host| world.is_up(*host));
        match self {
            Self::Kill(host, KillMode::Process) => world.kill(host, KillMode::Process),
            Self::Kill(host, KillMode::Power) => world.power_off(host),
            Self::Terminate(host) => return cluster.watch().terminate(host),
            Self::Cut(links) => return cut(world, None, links),
            Self::CutGroup(shard, links) => return cut(world, Some(shard.0), links),
            Self::SlowLinks(host, factor) => {
                for other in cluster.hosts() {
                    world.wire().slow(host, other, factor);
                    world.wire().slow(other, host, factor);
                }
            }
            Self::BreakBetween(one, two) => return world.wire().break_between(one, two) > 0,
            Self::Pause(host, duration, what) => {
                if runs {
                    world.pause(host, duration, what);
                }
            }
            // Clock faults count even if no process runs, because one that starts later has a wrong
            // clock.
            Self::JumpClock(host, ms) => {
                world.jump_clock(host, ms);
                return true;
            }
            Self::ClockRate(host, ppm) => {
                world.set_clock_rate(host, ppm);
                return true;
            }
            Self::SlowDisk(host, factor) => world.disk(host).slow(factor),
            Self::FillDisk(host, bytes) => world.disk(host).fill(bytes),
            Self::ExhaustFiles(host) => world.disk(host).set_out_of_files(true),
            Self::FillBuffers(host) => cluster.watch().memory.fill_buffers(host),
            Self::CorruptMemory(host) => {
                cluster.watch().memory.corrupt(host);
                return true;
            }
            Self::FlipBit(host) => return harm(world, host, Corruption::Flip),
            Self::LoseFile(host) => return harm(world, host, Corruption::Lose),
            Self::LoseSector(host) => {
                return lose_sector(world, host);
            }
            Self::LoseShard(host, shard) => {
                let dir = directory_of(Path::new(DATA_DIR), shard);
                return !runs && world.disk(host).vanish_dir(&dir);
            }
            Self::Enlist(host) => {
                let spare = cluster.enlist(host);
                cluster.start(world, host);
                return spare;
            }
            Self::Transfer(host) => transfer(world, host),
            it => {
                it.prepare(world, cluster, operator_queue, waiting);
                return false;
            }
        }
        runs
    }

    /// Arms a fault, queues an operator request, or ends an earlier fault.
    fn prepare(
        self,
        world: &mut World,
        cluster: &mut Cluster,
        operator_queue: &OperatorQueue,
        waiting: &mut Vec<TriggeredFault>,
    ) {
        match self {
            Self::Start(host) => cluster.start(world, host),
            Self::FailPowerAfter(host, ahead) => world.disk(host).fail_power_after(ahead),
            Self::Heal(links) => {
                links.into_iter().for_each(|(from, to)| world.wire().heal(from, to));
            }
            Self::HealGroup(shard, links) => {
                links
                    .into_iter()
                    .for_each(|(from, to)| world.wire().heal_for(Some(shard.0), from, to));
            }
            Self::HastenLinks(host, factor) => {
                for other in cluster.hosts() {
                    world.wire().hasten(host, other, factor);
                    world.wire().hasten(other, host, factor);
                }
            }
            Self::Rest(duration) => world.rest(duration),
            Self::BreakLate(from, to, late) => world.wire().break_late_when_sent(from, to, late),
            Self::RepeatFrames(from, to) => world.wire().repeat_frames(from, to),
            Self::JumpBack(host, ms) => world.take_clock_jump_back(host, ms),
            Self::RateBack(host, ppm) => world.take_clock_rate_back(host, ppm),
            Self::HastenDisk(host, factor) => world.disk(host).hasten(factor),
            Self::FreeSpace(host, bytes) => world.disk(host).free_space(bytes),
            Self::FreeFiles(host) => world.disk(host).set_out_of_files(false),
            Self::FreeBuffers(host) => cluster.watch().memory.free_buffers(host),
            Self::RepairMemory(_) => cluster.watch().memory.corrupted.end(),
            Self::FailSyncs(host, count) => world.disk(host).fail_syncs(count),
            Self::FailWrites(host, count) => world.disk(host).fail_writes(count),
            Self::FailReads(host, count) => world.disk(host).fail_reads(count),
            Self::StrayWrites(host, count) => {
                let (disk, mut random) = (world.disk(host), chance_of_harm(world, host));
                let all = area::all(disk);
                let targets: Vec<&Path> = all.iter().map(PathBuf::as_path).collect();
                if let Some(area) = area::pick(disk, &mut random) {
                    disk.stray_writes(count, &area, &targets);
                }
            }
            Self::Order(order) => cluster.order(world, order, operator_queue),
            Self::Wait(triggered_fault) => waiting.push(triggered_fault),
            Self::Kill(..)
            | Self::Terminate(_)
            | Self::Cut(_)
            | Self::CutGroup(..)
            | Self::SlowLinks(..)
            | Self::BreakBetween(..)
            | Self::Pause(..)
            | Self::JumpClock(..)
            | Self::ClockRate(..)
            | Self::SlowDisk(..)
            | Self::FillDisk(..)
            | Self::ExhaustFiles(_)
            | Self::FillBuffers(_)
            | Self::CorruptMemory(_)
            | Self::FlipBit(_)
            | Self::LoseFile(_)
            | Self::LoseSector(_)
            | Self::LoseShard(..)
            | Self::Transfer(_)
            | Self::Enlist(_) => debug_assert!(false, "carried out at once"),
        }
    }
}

fn transfer(world: &World, host: HostId) {
    let Some(env) = world.env(host) else { return };
    let addr = format!("{}:{OPERATOR_PORT}", world.name(host));
    env.tasks.spawn(Box::pin(request_transfer(env.clone(), addr)));
}

/// Zeroes a recently synced sector of the log or, half of the time, of the disk engine if there is
/// one. Returns true if a sector was lost.
fn lose_sector(world: &World, host: HostId) -> bool {
    let (disk, mut random) = (world.disk(host), chance_of_harm(world, host));
    let part = if random.one_in(2) { area::ENGINE } else { area::LOG };
    let Some(member) = random.pick(&area::members(disk)).cloned() else { return false };
    let lost = disk.lose_sector(&member.join(part)).is_some();
    if lost {
        world.clock().count(&format!("Zero in {}", member.join(part).display()));
    }
    lost || part != area::LOG && disk.lose_sector(&member.join(area::LOG)).is_some()
}

/// Cuts `links`. Returns true if at least one of them was intact and connected two running hosts.
fn cut(world: &World, only: Option<Label>, links: Vec<Link>) -> bool {
    let mut cut = false;
    for (from, to) in links {
        cut |= !world.wire().is_cut(from, to) && world.is_up(from) && world.is_up(to);
        world.wire().cut_for(only, from, to);
    }
    cut
}

#[derive(Clone, Copy, Debug)]
enum Corruption {
    Flip,
    Lose,
}

fn chance_of_harm(world: &World, host: HostId) -> Random {
    world.random(&format!("harm {} {}", host.0, world.disk(host).operations()))
}

fn harm(world: &World, host: HostId, how: Corruption) -> bool {
    let (disk, mut random) = (world.disk(host), chance_of_harm(world, host));
    let Some(area) = area::pick(disk, &mut random) else { return false };
    let mut paths = disk.paths();
    paths.retain(|path| path.starts_with(&area));
    let Some(path) = random.pick(&paths) else { return false };
    let harmed = match how {
        Corruption::Flip => disk.flip_bit(path).is_some(),
        Corruption::Lose => disk.vanish(path),
    };
    if harmed {
        world.clock().count(&format!("{how:?} in {}", area.display()));
    }
    harmed
}
