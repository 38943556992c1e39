//! The task that keeps the settings of a running node: it answers `/v1/settings`, and reads them
//! again after SIGHUP. It does one thing at a time, and leaves all files to other threads.

mod listing;
mod running;

use std::future::poll_fn;
use std::path::PathBuf;
use std::task::Poll;

use quorate_api::audit::{Audit, Outcome, Record, Subject};
use quorate_http::settings::{Change, Changing, Question, Settings as Answer};
use tokio::sync::{mpsc, oneshot};

pub(crate) use self::running::Running;
use crate::commands::backup::plan;
use crate::failure::Failure;
use crate::flags::SERVE;
use crate::settings::Settings;
use crate::settings::layers::{Layer, Layers, Source};
use crate::settings::live::{self, Effect};
use crate::settings::stored::Stored;

/// Requests that may wait while a file is being written.
const WAITING_MAX: usize = 64;

/// Where the settings of a node come from.
pub(crate) struct Sources {
    /// The command line.
    pub(crate) flags: Layer,
    /// Flags, variables, file and defaults, as they were last read.
    pub(crate) base: Layers,
    /// The values of `quorate config set` that are in force.
    pub(crate) stored: Stored,
    /// Those in the data directory.
    pub(crate) on_disk: Stored,
    /// Has an item after SIGHUP.
    pub(crate) hangups: mpsc::Receiver<()>,
}

/// The state of the task.
pub(crate) struct Keeper {
    sources: Sources,
    /// The settings at the start, which hold for all that needs a restart.
    started: Layers,
    running: Running,
    dir: PathBuf,
    audit: Audit,
}

/// Runs `work` on a thread of its own: a file may be on a disk that hangs.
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

/// True if the flag has different values. A default that only a first start has is no change.
fn differs(name: &str, old: &Layers, new: &Layers) -> bool {
    let is_given = |it: &Layers| it.get(name).is_some_and(|it| *it.source != Source::Default);
    let matters = is_given(old) || is_given(new) || live::change(name) != Change::Restart;
    matters && shown(old, name) != shown(new, name)
}

/// The result of reading the settings again.
struct Reloaded {
    base: Layers,
    stored: Stored,
    effects: Vec<(&'static str, Effect)>,
}

/// `key_ids` are those of the keys with which backups are made now.
fn read_again(
    flags: Layer,
    stored: &Stored,
    old: &Layers,
    key_ids: &str,
) -> Result<Reloaded, Failure> {
    let base = super::layers(flags, |name| std::env::var_os(name))?;
    Settings::check(&base)?;
    let (stored, warnings) = stored.still_holding(&base);
    let (new, mut effects) = (stored.over(&base), Vec::new());
    for name in SERVE.flags().map(|flag| flag.name).filter(|name| differs(name, old, &new)) {
        if matches!(live::change(name), Change::Node | Change::Sighup) {
            effects.push((name, live::effect(name, &new)?));
        }
    }
    // A file of the same name may have other keys.
    let plan = plan::of_node(&new)?.filter(|plan| plan.destination.key_ids() != key_ids);
    if plan.is_some() && !effects.iter().any(|(_, effect)| matches!(effect, Effect::Backups(_))) {
        effects.push(("backup-key-file", Effect::Backups(plan)));
    }
    for warning in warnings {
        tracing::warn!("SIGHUP: {warning}");
    }
    Ok(Reloaded { base, stored, effects })
}

/// What is stored, and what must be done, if the flag `name` gets `value`.
fn with_flag(
    name: &str,
    value: Option<&str>,
    flags: Layer,
    base: &Layers,
    stored: &Stored,
) -> Result<(Stored, Effect), Failure> {
    // An edit of the file that no SIGHUP has followed is still the earlier change.
    let present = super::layers(flags, |name| std::env::var_os(name));
    let stored = stored.with(name, value, present.as_ref().unwrap_or(base));
    let effect = stored.effect(name, base)?;
    if let Effect::Backups(plan) = &effect
        && (plan.is_some() || value.is_some())
    {
        plan::check_keeps(plan.as_ref(), plan::of_node(base)?.as_ref())?;
    }
    Ok((stored, effect))
}

impl Keeper {
    /// Puts the stored settings into force that have no flag, and returns the rest of the work,
    /// which never ends.
    pub(crate) fn start<T>(
        sources: Sources,
        running: Running,
        dir: PathBuf,
        audit: Audit,
    ) -> impl Future<Output = T> {
        let (sender, questions) = mpsc::channel(WAITING_MAX);
        running.http.send_settings_to(sender);
        let mut keeper = Self { started: sources.base.clone(), sources, running, dir, audit };
        for name in keeper.running.names_without_flag() {
            if let Some(value) = keeper.sources.stored.get(&name)
                && let Err(why) = keeper.running.apply(Effect::Config(name.clone(), value.into()))
            {
                tracing::warn!("`quorate config set {name} {value}` no longer counts: {why}");
                keeper.sources.stored = keeper.sources.stored.with(&name, None, &keeper.started);
            }
        }
        async move {
            keeper.run(questions).await;
            std::future::pending().await
        }
    }

    async fn run(mut self, mut questions: mpsc::Receiver<Question>) {
        self.store().await;
        loop {
            let next = poll_fn(|cx| match self.sources.hangups.poll_recv(cx) {
                Poll::Ready(Some(())) => Poll::Ready(Some(None)),
                _ => questions.poll_recv(cx).map(|question| question.map(Some)),
            });
            match next.await {
                None => return,
                Some(None) => {
                    if let Err(why) = self.reload().await {
                        tracing::error!("SIGHUP: nothing was changed: {why}");
                    }
                }
                Some(Some((None, answer))) => {
                    drop(answer.send(Ok(Answer { settings: self.listing(), warning: None })));
                }
                Some(Some((Some(changing), answer))) => drop(answer.send(self.set(changing).await)),
            }
        }
    }

    /// Brings the file up to date, or says why that fails. A full disk must not keep an operator
    /// from changing a limit, so the settings stay in force.
    async fn store(&mut self) -> Option<String> {
        let (stored, dir) = (self.sources.stored.clone(), self.dir.clone());
        if stored == self.sources.on_disk {
            return None;
        }
        let write = move || stored.write(&dir).map(|()| stored).map_err(|error| error.to_string());
        let why = elsewhere(write).await.map(|stored| self.sources.on_disk = stored).err()?;
        let warning = format!("the settings can't be stored in the data directory: {why}");
        tracing::warn!("{warning}");
        Some(warning)
    }

    async fn set(&mut self, changing: Changing) -> Result<Answer, String> {
        let Changing { name, value, is_check, is_forced } = changing;
        let name = live::name_of(&name);
        let setting = |it: &Self| it.listing().into_iter().find(|setting| setting.name == name);
        listing::check_change(&name, setting(self).map(|setting| setting.change))?;
        let refused = |why| format!("{name} is {:?}: {why}", value.as_deref().unwrap_or_default());
        let text = value.as_deref().map(|it| live::for_config(&name, it)).transpose();
        let (text, Sources { flags, base, stored, .. }) = (text.map_err(refused)?, &self.sources);
        let (stored, effect) = if SERVE.flag(&name).is_some() {
            let (flags, base, stored) = (flags.clone(), base.clone(), stored.clone());
            let name = name.clone();
            let work = move || with_flag(&name, text.as_deref(), flags, &base, &stored);
            elsewhere(|| work().map_err(|failure| failure.to_string())).await?
        } else {
            let value = text.clone().unwrap_or_else(|| self.running.default(&name));
            (stored.with(&name, text.as_deref(), base), Effect::Config(name.clone(), value))
        };
        self.running.check(&effect, is_forced)?;
        let mut warning = None;
        if !is_check {
            self.running.apply(effect).map_err(refused)?;
            self.sources.stored = stored;
            warning = self.store().await;
        }
        let settings = Vec::from_iter(setting(self));
        for it in settings.iter().filter(|_| !is_check) {
            tracing::info!("{name} is now {:?}, from {}", it.value, it.source);
        }
        Ok(Answer { settings, warning })
    }

    /// Wrong settings change nothing. Only what has changed is applied, so that a SIGHUP for new
    /// certificates does not undo a CONFIG SET.
    async fn reload(&mut self) -> Result<(), String> {
        let Sources { flags, base, stored, .. } = &self.sources;
        let (flags, stored, old) = (flags.clone(), stored.clone(), stored.over(base));
        let key_ids = self.running.key_ids();
        let read = move || read_again(flags, &stored, &old, &key_ids).map_err(|it| it.to_string());
        let Reloaded { base, stored, effects } = elsewhere(read).await?;
        let (new, mut changed) = (stored.over(&base), Vec::new());
        (self.sources.base, self.sources.stored) = (base, stored);
        for (name, effect) in effects {
            match self.running.apply(effect) {
                Ok(()) => changed.push(format!("{name} is now {:?}", shown(&new, name))),
                Err(why) => tracing::error!("SIGHUP: {name} was not changed: {why}"),
            }
        }
        self.store().await;
        self.report(&changed);
        Ok(())
    }

    fn report(&self, changed: &[String]) {
        if changed.is_empty() {
            tracing::info!("SIGHUP: the settings in force stay as they are");
        } else {
            tracing::info!("SIGHUP: {}", changed.join(", "));
            let record = || Record::new(Subject::Settings, "sighup").with(changed.join(", "));
            self.audit.note(Outcome::Ok, record);
        }
        let names = SERVE.flags().map(|flag| flag.name);
        for name in names.filter(|name| differs(name, &self.started, &self.sources.base)) {
            match live::change(name) {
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
