//! Manages the settings of a running node. One task serves `/v1/settings`, adopts cluster-wide
//! values from other members, and reloads the configuration on SIGHUP. The task handles one event
//! at a time, and delegates file I/O to other threads.

mod listing;
mod running;
mod sharing;

use std::future::poll_fn;
use std::path::PathBuf;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use quorate_api::audit::{Audit, Category, Outcome, Record};
use quorate_env::Mono;
use quorate_http::settings::{Change, ChangeRequest, Settings as Answer, SettingsRequest};
use quorate_node::cluster_settings::Updates;
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use self::running::RunningNode;
use crate::commands::backup::plan;
use crate::failure::Failure;
use crate::flags::SERVE;
use crate::settings::Settings;
use crate::settings::cluster_wide::ClusterSettingUpdates;
use crate::settings::layers::{Layer, Layers, Source};
use crate::settings::live::{self, LiveUpdate};
use crate::settings::stored::StoredSettings;

/// Requests that may wait while a file is being written.
const WAITING_MAX: usize = 64;
/// How often the task retries storing the settings after a failure.
const STORE_PAUSE: Duration = Duration::from_secs(10);

/// Where the settings of a node come from.
pub(crate) struct SettingSources {
    /// The command line.
    pub(crate) flags: Layer,
    /// Flags, variables, file and defaults, as they were last read.
    pub(crate) base: Layers,
    /// The values of `quorate config set` that are in force.
    pub(crate) stored: StoredSettings,
    /// The values of `quorate config set` as last written to the data directory.
    pub(crate) on_disk: StoredSettings,
    /// The cluster-wide updates that this node has processed.
    pub(crate) cluster_wide: ClusterSettingUpdates,
    /// Receives a message for each SIGHUP.
    pub(crate) hangups: mpsc::Receiver<()>,
}

/// The state of the task.
pub(crate) struct SettingsTask {
    sources: SettingSources,
    /// The settings at startup, which remain in effect for every setting that requires a restart.
    started: Layers,
    running: RunningNode,
    dir: PathBuf,
    audit: Audit,
    /// The newest cluster-wide updates of all members.
    updates: watch::Receiver<Updates>,
    cluster_wide_on_disk: ClusterSettingUpdates,
    /// When to retry writing the files. `None` while they are up to date.
    retry_store_at: Option<Mono>,
    /// When to retry the refused cluster-wide updates.
    retry_adopt_at: Option<Mono>,
}

/// What the task handles next.
enum Event {
    Hangup,
    Updates,
    RetryStore,
    Question(SettingsRequest),
}

/// Where a change comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeOrigin {
    Client,
    Member,
}

/// Runs `work` on a separate thread, because file I/O can hang.
async fn elsewhere<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("settings".to_owned());
    thread.spawn(move || drop(sender.send(work()))).map_err(|error| error.to_string())?;
    result.await.map_err(|error| error.to_string())?
}

/// The text of `name` in the form that is shown; empty if it is not set.
fn shown(layers: &Layers, name: &str) -> String {
    live::normal(name, layers.get(name).map_or("", |given| given.text))
}

/// Returns true if the flag's value differs between `old` and `new`. A default that applies only to
/// the first start does not count as a change.
fn differs(name: &str, old: &Layers, new: &Layers) -> bool {
    let is_given = |it: &Layers| it.get(name).is_some_and(|it| *it.source != Source::Default);
    let is_live = SERVE.flag(name).is_some_and(|flag| flag.change != Change::Restart);
    let matters = is_given(old) || is_given(new) || is_live;
    matters && shown(old, name) != shown(new, name)
}

/// The result of reading the settings again.
struct ReloadResult {
    base: Layers,
    stored: StoredSettings,
    effects: Vec<(&'static str, LiveUpdate)>,
}

/// Reloads and validates the settings. `key_ids` identifies the current backup encryption keys.
fn read_again(
    flags: Layer,
    stored: &StoredSettings,
    old: &Layers,
    key_ids: &str,
) -> Result<ReloadResult, Failure> {
    let base = super::layers(flags, |name| std::env::var_os(name))?;
    Settings::check(&base)?;
    let (stored, warnings) = stored.still_holding(&base);
    let (new, mut effects) = (stored.over(&base), Vec::new());
    for flag in SERVE.flags().filter(|flag| differs(flag.name, old, &new)) {
        if matches!(flag.change, Change::Node | Change::Sighup) {
            effects.push((flag.name, LiveUpdate::of(flag.name, &new)?));
        }
    }
    // The key file may contain different keys even though its name is unchanged.
    let plan = plan::of_node(&new)?.filter(|plan| plan.destination.key_ids() != key_ids);
    if plan.is_some() && !effects.iter().any(|(_, effect)| matches!(effect, LiveUpdate::Backups(_)))
    {
        effects.push(("backup-key-file", LiveUpdate::Backups(plan)));
    }
    for warning in warnings {
        tracing::warn!("SIGHUP: {warning}");
    }
    Ok(ReloadResult { base, stored, effects })
}

/// Returns the new stored settings and the effect of setting the flag `name` to `value`.
fn with_flag(
    (name, value): (&str, Option<&str>),
    needs_location: bool,
    flags: Layer,
    base: &Layers,
    stored: &StoredSettings,
) -> Result<(StoredSettings, LiveUpdate), Failure> {
    // Reread the file: an edit that was not yet reloaded still predates this change.
    let present = super::layers(flags, |name| std::env::var_os(name));
    let stored = stored.with(name, value, present.as_ref().unwrap_or(base));
    let effect = stored.effect(name, base)?;
    // A member without backup-to stores cluster-wide values, which apply once it has a location.
    if let LiveUpdate::Backups(plan) = &effect
        && (plan.is_some() || (value.is_some() && needs_location))
    {
        plan::check_keeps(plan.as_ref(), plan::of_node(base)?.as_ref())?;
    }
    Ok((stored, effect))
}

impl SettingsTask {
    /// Applies the stored settings that have no flag, and returns the task's future, which never
    /// completes.
    pub(crate) fn start<T>(
        sources: SettingSources,
        running: RunningNode,
        dir: PathBuf,
        audit: Audit,
    ) -> impl Future<Output = T> {
        let (sender, questions) = mpsc::channel(WAITING_MAX);
        running.http.send_settings_to(sender);
        let mut keeper = Self {
            started: sources.base.clone(),
            updates: running.node.cluster_settings(),
            cluster_wide_on_disk: sources.cluster_wide.clone(),
            retry_store_at: None,
            retry_adopt_at: None,
            sources,
            running,
            dir,
            audit,
        };
        for name in keeper.running.names_without_flag() {
            if let Some(value) = keeper.sources.stored.get(&name)
                && let Err(why) = keeper.running.set_without_flag(&name, value)
            {
                tracing::warn!("`quorate config set {name} {value}` no longer counts: {why}");
                keeper.sources.stored = keeper.sources.stored.with(&name, None, &keeper.started);
            }
        }
        keeper.publish();
        async move {
            keeper.run(questions).await;
            std::future::pending().await
        }
    }

    async fn run(mut self, mut questions: mpsc::Receiver<SettingsRequest>) {
        self.adopt_updates().await;
        while let Some(event) = self.next_event(&mut questions).await {
            match event {
                Event::Hangup => {
                    if let Err(why) = self.reload().await {
                        tracing::error!("SIGHUP: nothing was changed: {why}");
                    }
                }
                Event::Updates => self.adopt_updates().await,
                Event::RetryStore => {
                    if let Err(why) = self.write_files().await {
                        tracing::debug!("the settings still can't be stored: {why}");
                    }
                }
                Event::Question((None, answer)) => {
                    let (settings, warning) = (self.listing(), self.sources.cluster_wide.warning());
                    let next_version = self.next_version();
                    drop(answer.send(Ok(Answer { settings, warning, next_version })));
                }
                Event::Question((Some(changing), answer)) => {
                    drop(answer.send(self.set(changing).await));
                }
            }
        }
    }

    async fn next_event(
        &mut self,
        questions: &mut mpsc::Receiver<SettingsRequest>,
    ) -> Option<Event> {
        let clock = &self.running.env.clock;
        let timer = |at: Mono| clock.sleep(at.0.saturating_sub(clock.now().0));
        let mut retry_store = self.retry_store_at.map(timer);
        let mut retry_adopt = self.retry_adopt_at.map(timer);
        let mut updated = pin!(self.updates.changed());
        poll_fn(|cx| {
            if self.sources.hangups.poll_recv(cx) == Poll::Ready(Some(())) {
                return Poll::Ready(Some(Event::Hangup));
            }
            if let Poll::Ready(result) = updated.as_mut().poll(cx) {
                return Poll::Ready(result.is_ok().then_some(Event::Updates));
            }
            if retry_adopt.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready()) {
                return Poll::Ready(Some(Event::Updates));
            }
            if retry_store.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready()) {
                return Poll::Ready(Some(Event::RetryStore));
            }
            questions.poll_recv(cx).map(|question| question.map(Event::Question))
        })
        .await
    }

    /// Writes the settings files, and returns a warning on failure. The settings stay in effect
    /// anyway, because a full disk must not prevent an operator from changing a limit.
    async fn store(&mut self) -> Option<String> {
        let why = self.write_files().await.err()?;
        let warning = format!("the settings can't be stored in the data directory: {why}");
        tracing::warn!("{warning}");
        Some(warning)
    }

    /// Writes the values before their versions. After a crash in between, the node adopts the
    /// update again. In the other order, it would skip an update whose value it has lost.
    async fn write_files(&mut self) -> Result<(), String> {
        self.retry_store_at = Some(self.running.env.clock.now() + STORE_PAUSE);
        if self.sources.stored != self.sources.on_disk {
            let (stored, dir) = (self.sources.stored.clone(), self.dir.clone());
            elsewhere(move || stored.write(&dir).map_err(|error| error.to_string())).await?;
            self.sources.on_disk = self.sources.stored.clone();
        }
        if self.sources.cluster_wide != self.cluster_wide_on_disk {
            let (updates, dir) = (self.sources.cluster_wide.clone(), self.dir.clone());
            elsewhere(move || updates.write(&dir).map_err(|error| error.to_string())).await?;
            self.cluster_wide_on_disk = self.sources.cluster_wide.clone();
        }
        self.retry_store_at = None;
        Ok(())
    }

    async fn set(&mut self, changing: ChangeRequest) -> Result<Answer, String> {
        let changing = ChangeRequest { name: live::name_of(&changing.name), ..changing };
        self.check_update(&changing)?;
        self.apply(&changing, ChangeOrigin::Client).await?;
        let mut warning = None;
        if !changing.is_check {
            self.record_request(&changing);
            warning = self.store().await;
        }
        let settings = Vec::from_iter(self.setting(&changing.name));
        for it in settings.iter().filter(|_| !changing.is_check) {
            tracing::info!("{} is now {:?}, from {}", it.name, it.value, it.source);
        }
        Ok(Answer { settings, warning, next_version: self.next_version() })
    }

    /// Validates a change and, unless it is only a check, puts it into effect. Updates from other
    /// members pass the same checks as requests, so they can't name a file either.
    async fn apply(
        &mut self,
        changing: &ChangeRequest,
        origin: ChangeOrigin,
    ) -> Result<(), String> {
        let ChangeRequest { name, value, .. } = changing;
        listing::check_change(name, self.setting(name).map(|setting| setting.change))?;
        let refused = |why| format!("{name} is {:?}: {why}", value.as_deref().unwrap_or_default());
        let text = value.as_deref().map(|it| live::for_config(name, it)).transpose();
        let (text, SettingSources { flags, base, stored, .. }) =
            (text.map_err(refused)?, &self.sources);
        if SERVE.flag(name).is_none() {
            let stored = stored.with(name, text.as_deref(), base);
            let value = text.unwrap_or_else(|| self.running.default(name));
            if changing.is_check {
                return self.running.check_without_flag(name, &value).map_err(refused);
            }
            self.running.set_without_flag(name, &value).map_err(refused)?;
            self.sources.stored = stored;
            return Ok(());
        }
        let (stored, effect) = {
            let (flags, base, stored) = (flags.clone(), base.clone(), stored.clone());
            let name = name.clone();
            let needs_location =
                origin == ChangeOrigin::Client && !self.running.node.cluster_has_backup_location();
            let work =
                move || with_flag((&name, text.as_deref()), needs_location, flags, &base, &stored);
            elsewhere(|| work().map_err(|failure| failure.to_string())).await?
        };
        self.running.check(&effect, changing.is_forced)?;
        if let (LiveUpdate::Memory(bytes), ChangeOrigin::Member) = (&effect, origin)
            && *bytes < self.running.node.own_memory_limit()
        {
            self.running.node.check_adopted_memory_limit(*bytes)?;
        }
        if !changing.is_check {
            self.running.apply(effect).map_err(refused)?;
            self.sources.stored = stored;
        }
        Ok(())
    }

    /// Reloads the configuration. Invalid settings change nothing. Only changed settings are
    /// applied, so that a SIGHUP for new certificates does not undo a CONFIG SET.
    async fn reload(&mut self) -> Result<(), String> {
        let SettingSources { flags, base, stored, .. } = &self.sources;
        let (flags, stored, old) = (flags.clone(), stored.clone(), stored.over(base));
        let key_ids = self.running.key_ids();
        let read = move || read_again(flags, &stored, &old, &key_ids).map_err(|it| it.to_string());
        let ReloadResult { base, stored, effects } = elsewhere(read).await?;
        let (new, mut changed) = (stored.over(&base), Vec::new());
        (self.sources.base, self.sources.stored) = (base, stored);
        for (name, effect) in effects {
            self.sources.cluster_wide.dismiss_refusal(name);
            match self.running.apply(effect) {
                Ok(()) => changed.push(format!("{name} is now {:?}", shown(&new, name))),
                Err(why) => tracing::error!("SIGHUP: {name} was not changed: {why}"),
            }
        }
        self.adopt_updates().await;
        self.report(&changed);
        Ok(())
    }

    fn report(&self, changed: &[String]) {
        if changed.is_empty() {
            tracing::info!("SIGHUP: the settings in force stay as they are");
        } else {
            tracing::info!("SIGHUP: {}", changed.join(", "));
            let record = || Record::new(Category::Settings, "sighup").with(changed.join(", "));
            self.audit.note(Outcome::Ok, record);
        }
        let flags = SERVE.flags().map(|flag| (flag.name, flag.change));
        for (name, change) in flags.filter(|it| differs(it.0, &self.started, &self.sources.base)) {
            match change {
                Change::Restart => tracing::warn!("SIGHUP: the change of {name} needs a restart"),
                Change::Cluster => tracing::warn!(
                    "SIGHUP: all members share {name}; `quorate config set {name} {}` changes it",
                    shown(&self.sources.base, name)
                ),
                Change::Node | Change::Sighup => {}
            }
        }
    }
}
