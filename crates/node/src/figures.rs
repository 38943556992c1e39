//! The figures of a node that are not in its status.

use quorate_api::Figures;
use quorate_api::figures::{APPLY, COMMIT, FSYNC, Kind, ROUND_TRIP, seconds};
use quorate_env::Usage;

use crate::driver::Driver;

pub(crate) fn describe(driver: &Driver, figures: &mut Figures) {
    let Driver { replica, volume, health, local, .. } = driver;
    figures.histogram(FSYNC, "Time of an fsync of the log.", &volume.fsyncs);
    figures.histogram(
        COMMIT,
        "Time from proposing or forwarding a batch of writes until it is applied on this node.",
        &replica.timings().commit,
    );
    figures.histogram(
        APPLY,
        "Time for which applying an entry held the node's main thread.",
        &replica.timings().apply,
    );
    figures.begin(ROUND_TRIP, Kind::Histogram, "Time until a member answers, once a second.");
    for (node, member) in replica.members().iter() {
        if let Some(histogram) = health.round_trips.by_member.get(&node) {
            figures.durations(&[("member", &member.name)], histogram);
        }
    }
    figures.gauge_if_known(
        "disk_free_bytes",
        "Free space on the volume of the data directory.",
        volume.free_bytes,
    );
    figures.gauge_if_known(
        "last_backup_timestamp_seconds",
        "When this node last sent a whole backup since its start, as Unix time.",
        driver.backed_up_ms.map(|ms| ms / 1000),
    );
    process(local.env.tasks.usage().as_ref(), figures);
}

fn process(usage: Option<&Usage>, figures: &mut Figures) {
    figures.begin("process_cpu_seconds_total", Kind::Counter, "Processor time of the process.");
    if let Some(usage) = usage {
        figures.labelled(&[], seconds(usage.cpu.user + usage.cpu.system));
    }
    figures.gauge_if_known(
        "process_resident_memory_bytes",
        "Memory that the process has.",
        usage.map(|usage| usage.resident_bytes),
    );
    figures.gauge_if_known(
        "process_open_fds",
        "Open files and connections. Linux reports this from version 6.2 on.",
        usage.and_then(|usage| usage.open_files),
    );
    figures.gauge_if_known(
        "process_max_fds",
        "The limit for those.",
        usage.and_then(|usage| usage.open_files_max),
    );
}
