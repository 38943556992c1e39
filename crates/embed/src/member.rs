//! The member as the protocol servers see it. They start before the node has loaded its data, which
//! may take minutes: supervisors and clients must be told that the node is starting.

use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_api::acl::{AclVersion, Roster};
use quorate_api::api::{Administering, CatchingUp};
use quorate_api::audit::Sender;
use quorate_api::backup::{Backing, Export};
use quorate_api::channels::NoChannels;
use quorate_api::status::Role;
use quorate_api::tracking::{Invalidations, Tracker, TrackingFigures};
use quorate_api::versioned::watch::WatchStream;
use quorate_api::{
    AdminRequest, Answer, Api, Call, Channels, Consistency, Error, Figures, Session, Status,
    Transaction,
};
use quorate_node::{Config, Node};
use tokio::sync::watch;

use crate::listen::Fronts;

/// The node, once it exists.
#[derive(Clone)]
pub(crate) struct Member(Rc<State>);

struct State {
    node: OnceCell<Node>,
    is_there: watch::Sender<bool>,
    /// What is known about the node before that.
    early: Status,
    version: &'static str,
    /// Adds the figures of the protocol servers.
    front_ends: OnceCell<Box<Describe>>,
}

type Describe = dyn Fn(&mut Figures);

impl Member {
    /// The member that will start with `config`.
    pub(crate) fn new(config: &Config) -> Self {
        let early = Status {
            id: config.id.clone(),
            addr: config.client_addr.clone(),
            role: Role::Waiting,
            loading: true,
            engine: config.cellar.kind().name(),
            ..Status::default()
        };
        let (node, is_there) = (OnceCell::new(), watch::Sender::new(false));
        Self(Rc::new(State {
            node,
            is_there,
            early,
            version: config.version,
            front_ends: OnceCell::new(),
        }))
    }

    /// The node has loaded its data.
    pub(crate) fn starts(&self, node: Node) {
        assert!(self.0.node.set(node).is_ok(), "a member starts once");
        self.0.is_there.send_replace(true);
    }

    /// Its figures will include those of these servers. They are held weakly, since they hold it.
    pub(crate) fn count_in(&self, fronts: &Fronts) {
        let (resp, http) = (Rc::downgrade(&fronts.resp), Arc::downgrade(&fronts.http));
        let etcd = Rc::downgrade(&fronts.etcd);
        let describe = move |figures: &mut Figures| {
            resp.upgrade().into_iter().for_each(|resp| resp.describe(figures));
            http.upgrade().into_iter().for_each(|http| http.describe(figures));
            etcd.upgrade().into_iter().for_each(|etcd| etcd.describe(figures));
        };
        assert!(self.0.front_ends.set(Box::new(describe)).is_ok(), "a member has one of each");
    }

    /// `None` while the node loads its data.
    pub(crate) fn node(&self) -> Option<&Node> {
        self.0.node.get()
    }

    /// Resolves when the node exists.
    pub(crate) async fn started(&self) {
        // The sender lives as long as `self`, so this can't fail.
        drop(self.0.is_there.subscribe().wait_for(|is_there| *is_there).await);
    }
}

impl Api for Member {
    fn open(&self) -> Box<dyn Session> {
        match self.node() {
            Some(node) => node.open(),
            None => Box::new(Early {
                member: self.clone(),
                refused: 0,
                consistency: None,
                acl_version: None,
                sender: None,
                session: None,
            }),
        }
    }

    fn status(&self) -> Status {
        self.node().map_or_else(|| self.0.early.clone(), Api::status)
    }

    fn is_loading(&self) -> bool {
        self.node().is_none_or(Api::is_loading)
    }

    fn administer(&self, request: AdminRequest) -> Administering {
        match self.node() {
            Some(node) => node.administer(request),
            None => Box::pin(std::future::ready(Err(Error::loading()))),
        }
    }

    fn roster(&self) -> Rc<Roster> {
        self.node().map_or_else(Rc::default, Api::roster)
    }

    fn catch_up(&self) -> CatchingUp {
        match self.node() {
            Some(node) => node.catch_up(),
            None => Box::pin(std::future::ready(Err(Error::loading()))),
        }
    }

    fn topology(&self) -> quorate_api::Topology {
        quorate_api::Topology::of(&self.status())
    }

    fn running_function(&self) -> Option<quorate_api::functions::Running> {
        self.node()?.running_function()
    }

    fn is_read_only_script(&self, spec: &quorate_api::Spec, args: quorate_api::Args<'_>) -> bool {
        self.node().is_some_and(|node| node.is_read_only_script(spec, args))
    }

    fn channels(&self) -> Rc<dyn Channels> {
        self.node().map_or_else(|| Rc::new(NoChannels) as _, Api::channels)
    }

    fn tracking(&self) -> TrackingFigures {
        self.node().map(Api::tracking).unwrap_or_default()
    }

    fn limit_tracking(&self, keys_max: usize) {
        if let Some(node) = self.node() {
            node.limit_tracking(keys_max);
        }
    }

    fn revision(&self) -> i64 {
        self.node().map_or(0, Api::revision)
    }

    fn watch(&self, acl_version: AclVersion) -> Result<Box<dyn WatchStream>, Error> {
        self.node().ok_or_else(Error::loading)?.watch(acl_version)
    }

    fn free(&self, garbage: Box<dyn Send>) {
        if let Some(node) = self.node() {
            node.free(garbage);
        }
    }

    fn figures(&self) -> Figures {
        let early = || Figures::of(&self.0.early, self.0.version);
        let mut figures = self.node().map_or_else(early, Api::figures);
        self.0.front_ends.get().into_iter().for_each(|describe| describe(&mut figures));
        figures
    }

    fn export(&self, export: Export, consistency: Consistency) -> Backing {
        match self.node() {
            Some(node) => node.export(export, consistency),
            None => Box::pin(std::future::ready(Err(Error::loading()))),
        }
    }

    fn back_up_on_schedule(&self) -> Backing {
        match self.node() {
            Some(node) => node.back_up_on_schedule(),
            None => Box::pin(std::future::ready(Err(Error::loading()))),
        }
    }

    fn back_up(&self, consistency: Consistency) -> Backing {
        match self.node() {
            Some(node) => node.back_up(consistency),
            None => Box::pin(std::future::ready(Err(Error::loading()))),
        }
    }
}

/// A session that was opened before the node existed.
struct Early {
    member: Member,
    /// How many requests from that time have an answer that was not read yet. These answers come
    /// before those of the node.
    refused: usize,
    consistency: Option<Consistency>,
    acl_version: Option<AclVersion>,
    sender: Option<Sender>,
    session: Option<Box<dyn Session>>,
}

impl Early {
    fn session(&mut self) -> Option<&mut Box<dyn Session>> {
        if self.session.is_none() {
            self.session = self.member.node().map(Api::open);
            if let Some(session) = &mut self.session {
                session.set_consistency(self.consistency);
                self.sender.take().into_iter().for_each(|sender| session.act_as(sender));
                if let Some(acl_version) = self.acl_version {
                    session.act_under(acl_version);
                }
            }
        }
        self.session.as_mut()
    }
}

impl Session for Early {
    fn submit(&mut self, call: Call<'_>) {
        match self.session() {
            Some(session) => session.submit(call),
            None => self.refused += 1,
        }
    }

    fn transact(&mut self, transaction: Transaction) {
        match self.session() {
            Some(session) => session.transact(transaction),
            None => self.refused += 1,
        }
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        if self.refused > 0 {
            self.refused -= 1;
            return Poll::Ready(Err(Error::loading()));
        }
        // Without a session, no request was sent that could be answered later.
        self.session.as_mut().map_or(Poll::Pending, |session| session.poll_answer(cx))
    }

    fn outstanding(&self) -> usize {
        self.refused + self.session.as_ref().map_or(0, |session| session.outstanding())
    }

    fn set_consistency(&mut self, consistency: Option<Consistency>) {
        self.consistency = consistency;
        if let Some(session) = &mut self.session {
            session.set_consistency(consistency);
        }
    }

    fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        self.session().ok_or_else(Error::loading)?.track(queue)
    }

    fn act_as(&mut self, sender: Sender) {
        match &mut self.session {
            Some(session) => session.act_as(sender),
            None => self.sender = Some(sender),
        }
    }

    fn act_under(&mut self, acl_version: AclVersion) {
        self.acl_version = Some(acl_version);
        if let Some(session) = &mut self.session {
            session.act_under(acl_version);
        }
    }

    fn execution_time(&self, answers_ago: u64) -> Duration {
        self.session.as_ref().map_or(Duration::ZERO, |session| session.execution_time(answers_ago))
    }

    fn seen_index(&self) -> u64 {
        self.session.as_ref().map_or(0, |session| session.seen_index())
    }

    fn is_waiting(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.is_waiting())
    }

    fn may_be_served(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.may_be_served())
    }

    fn cut_short(&mut self) {
        if let Some(session) = &mut self.session {
            session.cut_short();
        }
    }
}
