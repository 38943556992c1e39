//! What all sessions of a router have in common.

use std::cell::{OnceCell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_api::Error;
use quorate_api::shards::ShardMap;
use quorate_env::Env;

use super::bodies::Bodies;
use super::copies::Copies;
use super::exchange::Exchange;
use super::group::Group;
use super::layout::Layout;
use super::links::Links;

pub(super) struct Shared {
    pub(super) env: Env,
    pub(super) root: Rc<dyn Group>,
    pub(super) links: RefCell<Links>,
    pub(super) bodies: RefCell<Bodies>,
    pub(super) copies: Copies,
    layout: OnceCell<Layout>,
    /// The map, or why the shards take no commands yet.
    map: Box<dyn Fn() -> Result<Arc<ShardMap>, Error>>,
}

impl Shared {
    /// Starts the tasks of the root's thread. Also returns the members' ends of `shards` links.
    pub(super) fn start(
        env: &Env,
        root: Rc<dyn Group>,
        shards: usize,
        map: impl Fn() -> Result<Arc<ShardMap>, Error> + 'static,
    ) -> (Rc<Self>, Vec<Arc<Exchange>>) {
        let untaken_bytes = Arc::default();
        let end = |_| Arc::new(Exchange::new(Arc::clone(&untaken_bytes)));
        let ends = Vec::from_iter((0..shards).map(end));
        let shared = Rc::new(Self {
            env: env.clone(),
            links: RefCell::new(Links::new(Rc::clone(&root), &ends)),
            root,
            bodies: RefCell::default(),
            copies: Copies::new(shards),
            layout: OnceCell::new(),
            map: Box::new(map),
        });
        shared.spawn(|links, cx| {
            links.send(cx);
            Poll::Pending
        });
        let all = shared.links.borrow().shards();
        all.for_each(|shard| shared.spawn(move |links, cx| links.receive(shard, cx)));
        (shared, ends)
    }

    /// Starts a task on the links. It does not keep the root, and so its directory, open.
    fn spawn(self: &Rc<Self>, poll: impl Fn(&mut Links, &Context<'_>) -> Poll<()> + 'static) {
        let shared = Rc::downgrade(self);
        self.env.tasks.spawn(Box::pin(poll_fn(move |cx| {
            shared.upgrade().map_or(Poll::Ready(()), |it| poll(&mut it.links.borrow_mut(), cx))
        })));
    }

    #[inline]
    pub(super) fn layout(&self) -> Result<&Layout, Error> {
        if let Some(layout) = self.layout.get() {
            return Ok(layout);
        }
        let map = (self.map)()?;
        Ok(self.layout.get_or_init(|| Layout::new(map)))
    }
}
