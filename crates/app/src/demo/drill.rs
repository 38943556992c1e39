//! Holds the state behind the drill (the demo's web page): the nodes, their injected faults and
//! their clock speed. Also executes the user's actions, such as killing or isolating a node.
//!
//! While no browser shows the page, the cluster runs at normal speed and the test writer is idle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use quorate_env::Env;
use rustix::process::Signal;

use super::history::History;
use super::ledger::WriteTracker;
use super::nodes::{self, Node, Nodes, ProcessState};
use super::pipe::{ControlMessage, Member, RaftState};
use super::plan::{DemoConfig, NODES_MAX};

/// A page counts as open for this long after it has asked for the state.
const WATCHED_TIME: Duration = Duration::from_secs(3);
const TEND_PAUSE: Duration = Duration::from_millis(50);
/// How often the demo polls members that it did not start.
const FOREIGN_PAUSE: Duration = Duration::from_millis(250);
/// The maximum number of lines queued for the terminal.
const NEWS_MAX: usize = 100;

/// The drill state shared by all tasks. It must not be borrowed across an `await`.
pub(super) type SharedDemo = Rc<RefCell<DemoState>>;

/// What the user can do to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Kill,
    Restart,
    Pause,
    Resume,
    CutOff,
    Heal,
}

#[derive(Debug)]
pub(super) struct DemoState {
    pub(super) nodes: Nodes,
    pub(super) history: History,
    pub(super) write_tracker: WriteTracker,
    /// True if the user has selected slow motion, which applies only while the web page is open.
    pub(super) wants_slow: bool,
    /// The state, from INFO, of members that the demo did not start. They accept no control
    /// messages, so partitions and slow motion are unavailable while they run.
    pub(super) foreign: BTreeMap<String, RaftState>,
    /// The last known state of each `foreign` member, kept after it stops responding. It supersedes
    /// the state reported by the demo's own process of the same name.
    pub(super) last_foreign: BTreeMap<String, RaftState>,
    /// The demo's start time in Unix microseconds, which the web page uses to distinguish demo
    /// runs.
    pub(super) started_us: u64,
    plan: DemoConfig,
    watched_at: Option<Instant>,
    was_slow: bool,
    has_ended: bool,
    news: Vec<String>,
}

/// Starts the tasks that keep `drill` up to date.
pub(super) fn start(env: &Env, drill: &SharedDemo) {
    let tended = Rc::clone(drill);
    env.tasks.spawn(Box::pin(async move {
        loop {
            tended.borrow_mut().tend();
            tokio::time::sleep(TEND_PAUSE).await;
        }
    }));
    env.tasks.spawn(Box::pin(look_for_foreign(env.clone(), Rc::clone(drill))));
}

async fn look_for_foreign(env: Env, drill: SharedDemo) {
    loop {
        let mut addrs: BTreeMap<_, _> = drill.borrow().nodes.addrs().into_iter().collect();
        addrs.extend(drill.borrow().members().iter().map(|it| (it.id.clone(), it.addr.clone())));
        addrs.retain(|id, _| !drill.borrow().runs(id));
        let mut foreign = BTreeMap::new();
        drill.borrow_mut().last_foreign.retain(|id, _| addrs.contains_key(id));
        for (id, addr) in addrs {
            if let Ok(report) = nodes::report(&env, &addr).await {
                let (role, term, commit, last) =
                    (report.role, report.term, report.commit, report.log_last);
                foreign.insert(id, RaftState { role, term, commit, last, ..RaftState::default() });
            }
        }
        foreign.retain(|id, _| !drill.borrow().runs(id));
        drill.borrow_mut().last_foreign.extend(foreign.clone());
        drill.borrow_mut().foreign = foreign;
        tokio::time::sleep(FOREIGN_PAUSE).await;
    }
}

/// The wall clock, which the demo shares with its nodes, in Unix microseconds.
pub(super) fn now_us() -> u64 {
    u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or(u64::MAX)
}

impl DemoState {
    /// Creates a drill for `nodes`, which are already running.
    pub(super) fn new(plan: DemoConfig, nodes: Nodes) -> Self {
        let started_us = now_us();
        Self {
            nodes,
            history: History::default(),
            write_tracker: WriteTracker::new(started_us),
            wants_slow: true,
            foreign: BTreeMap::new(),
            last_foreign: BTreeMap::new(),
            started_us,
            plan,
            watched_at: None,
            was_slow: false,
            has_ended: false,
            news: Vec::new(),
        }
    }

    /// Notes that a page is open.
    pub(super) fn watch(&mut self) {
        self.watched_at = Some(Instant::now());
    }

    /// True while a page is open.
    pub(super) fn is_watched(&self) -> bool {
        !self.has_ended && self.watched_at.is_some_and(|at| at.elapsed() < WATCHED_TIME)
    }

    /// True in slow motion.
    pub(super) fn is_slow(&self) -> bool {
        self.wants_slow && self.is_watched() && self.foreign.is_empty()
    }

    /// Restores normal speed, and prevents further nodes from starting.
    pub(super) fn end(&mut self) {
        self.has_ended = true;
        self.tend();
    }

    /// The lines for the terminal since the last call.
    pub(super) fn take_news(&mut self) -> Vec<String> {
        std::mem::take(&mut self.news)
    }

    /// Returns the members according to the node with the highest commit index.
    pub(super) fn members(&self) -> &[Member] {
        let states = self.nodes.iter().filter_map(|node| node.state.as_ref());
        states.max_by_key(|state| state.commit).map_or(&[], |state| &state.members)
    }

    /// Names and addresses of the running nodes that believe they lead, the highest term last.
    pub(super) fn leaders(&self) -> Vec<(String, String)> {
        let own = self.nodes.iter().filter(|node| node.process() == ProcessState::Running);
        let own = own.filter_map(|node| Some((node.state.as_ref()?, &node.id, &node.addr)));
        let foreign = self.members().iter();
        let foreign = foreign.filter_map(|it| Some((self.foreign.get(&it.id)?, &it.id, &it.addr)));
        let mut leaders: Vec<_> = own.chain(foreign).filter(|(state, ..)| state.leads()).collect();
        leaders.sort_by_key(|(state, ..)| state.term);
        leaders.into_iter().map(|(_, id, addr)| (id.clone(), addr.clone())).collect()
    }

    fn runs(&self, id: &str) -> bool {
        self.nodes.iter().any(|node| node.id == id && node.process() != ProcessState::Down)
    }

    /// Processes the nodes' samples and exits, and sends each node its control message.
    pub(super) fn tend(&mut self) {
        for node in self.nodes.iter_mut() {
            for sample in node.samples() {
                self.history.record(&node.id, node.state.as_ref(), &sample);
                node.state = Some(sample.state);
            }
        }
        for ended in self.nodes.ended() {
            let first_clause = ended.how.split(';').next().unwrap_or_default();
            self.history.tell(now_us(), "down", &ended.id, first_clause.to_owned());
            self.print(ended.how);
            if let Some(command) = ended.command {
                self.print(format!("  to start it again: {command}"));
            }
        }
        self.nodes.forget_removed();
        if let Some(foreign) = self.foreign.keys().next().cloned() {
            let cut_off = self.nodes.iter_mut().filter(|node| node.is_cut_off);
            let heal = |node: &mut Node| {
                node.is_cut_off = false;
                node.id.clone()
            };
            for id in cut_off.map(heal).collect::<Vec<_>>() {
                let text = format!(
                    "{id} is connected again, because partitions are unavailable while the \
                     manually started node {foreign} runs"
                );
                self.tell("healed", &id, text);
            }
        }
        if self.was_slow != self.is_slow() {
            self.was_slow = self.is_slow();
            let slow = "slow motion is on while the demo's web page is visible: commands take a \
                second or more";
            self.print(if self.was_slow { slow } else { "slow motion is off" }.to_owned());
        }
        let orders: Vec<_> = self.nodes.iter().map(|node| self.orders(node.number)).collect();
        self.nodes.iter_mut().zip(orders).for_each(|(node, orders)| node.order(&orders));
    }

    fn orders(&self, number: usize) -> ControlMessage {
        let is_cut_off = self.nodes.iter().any(|node| node.number == number && node.is_cut_off);
        let others = self.nodes.iter().filter(|node| node.number != number);
        let unreachable = others.filter(|other| is_cut_off || other.is_cut_off);
        ControlMessage {
            is_watched: self.is_watched(),
            is_slow: self.is_slow(),
            unreachable: unreachable.map(|node| node.addr.clone()).collect(),
        }
    }

    fn print(&mut self, line: String) {
        if self.news.len() < NEWS_MAX {
            self.news.push(line);
        }
    }

    fn tell(&mut self, kind: &'static str, id: &str, text: String) {
        self.history.tell(now_us(), kind, id, text.clone());
        self.print(text);
    }

    /// Applies `action` to the node `id`.
    ///
    /// # Errors
    /// The action is not currently possible. The error text contains the reason.
    pub(super) fn act(&mut self, id: &str, action: Action) -> Result<(), String> {
        self.tend();
        let by_hand = |id: &str| {
            format!("{id} was started by hand, so the drill can't control it; stop it first")
        };
        let mut foreign = self.foreign.keys();
        if let Some(foreign) = foreign.find(|foreign| *foreign == id || action == Action::CutOff) {
            return Err(by_hand(foreign));
        }
        let node = self.nodes.iter_mut().find(|node| node.id == id);
        let node = node.ok_or_else(|| format!("the demo manages no node {id}"))?;
        let (kind, what) = match action {
            Action::Kill => return node.signal(Signal::KILL),
            // Until its first sample, the node may not be set up to resume when the demo is killed.
            Action::Pause if node.state.is_none() => {
                return Err(format!("{id} is still starting; try again in a moment"));
            }
            Action::Pause => node.signal(Signal::STOP).map(|()| ("paused", "is paused"))?,
            Action::Resume => node.signal(Signal::CONT).map(|()| ("resumed", "has resumed"))?,
            Action::CutOff => {
                node.is_cut_off = true;
                ("cut-off", "is cut off from the other members")
            }
            Action::Heal => {
                node.is_cut_off = false;
                ("healed", "is connected again")
            }
            Action::Restart if node.process() != ProcessState::Down => {
                return Err(format!("{id} is running; kill it first"));
            }
            Action::Restart => {
                let number = node.number;
                self.start_node(number)?;
                ("restarted", "is restarting")
            }
        };
        self.tell(kind, id, format!("{id} {what}"));
        self.tend();
        Ok(())
    }

    /// Resets the test writer's counters.
    ///
    /// # Errors
    /// No write has been lost, so there is nothing to reset.
    pub(super) fn count_again(&mut self) -> Result<(), String> {
        let lost = self
            .write_tracker
            .count_again()
            .ok_or("no write is lost, so there is no need to reset the counters")?;
        self.tell(
            "count",
            "",
            format!("the write counters were reset; lost writes before the reset: {lost}"),
        );
        Ok(())
    }

    /// True while the cluster can take another node.
    pub(super) fn has_space(&self) -> bool {
        let is_own = |member: &&Member| self.nodes.iter().any(|node| node.id == member.id);
        let others = self.members().iter().filter(|member| !is_own(member));
        self.nodes.iter().count() + others.count() < NODES_MAX
    }

    /// Starts a new node, which asks to be added.
    ///
    /// # Errors
    /// A node can't currently be added. The error text contains the reason.
    pub(super) fn add(&mut self) -> Result<(), String> {
        if !self.has_space() {
            return Err(format!("a cluster has at most {NODES_MAX} voters; remove one first"));
        }
        let is_used = |id: &str| {
            self.nodes.iter().any(|node| node.id == id)
                || self.members().iter().any(|member| member.id == id)
        };
        let number = self.plan.free_number(is_used);
        let number = number
            .ok_or("no free node name or port is left; start a new demo with another --dir")?;
        self.start_node(number)?;
        let id = DemoConfig::id(number);
        self.tell("added", &id, format!("{id} starts, and asks to join the cluster"));
        Ok(())
    }

    fn start_node(&mut self, number: usize) -> Result<(), String> {
        if self.has_ended {
            return Err("the demo is stopping".to_owned());
        }
        if !self.plan.is_port_free(number) {
            return Err(format!(
                "port {} is in use; stop the process that uses it",
                self.plan.port(number)
            ));
        }
        // List reachable nodes first, because an unreachable address causes a long wait in slow
        // motion.
        let mut others: Vec<_> = self.nodes.iter().filter(|node| node.number != number).collect();
        others.sort_by_key(|node| node.is_cut_off || node.process() != ProcessState::Running);
        let addrs: Vec<_> = others.iter().map(|node| node.addr.as_str()).collect();
        let entrance =
            if addrs.is_empty() { vec![] } else { vec!["--join".into(), addrs.join(",")] };
        let node = Node::start(&self.plan, number, &entrance, &self.orders(number));
        let mut node = node.map_err(|failure| failure.to_string())?;
        node.is_cut_off = self.nodes.iter().any(|old| old.number == number && old.is_cut_off);
        self.last_foreign.remove(&node.id);
        self.nodes.put(node);
        Ok(())
    }
}
