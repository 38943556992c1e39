//! Calls that change the cluster's members: adding, removing and replacing them, their votes, and
//! the leader.

use quorate_api::limits::VOTERS_MAX;
use quorate_api::status::{MemberStatus, Wish};
use quorate_api::{AdminReply, AdminRequest, Caution, MemberPolicy, Place, Reply, Status};

use crate::builder::LOCAL_PORT;
use crate::errand::{Change, Condition, Request};
use crate::error::Error;
use crate::store::Store;

fn find<'a>(status: &'a Status, name: &str) -> Option<&'a MemberStatus> {
    status.members.iter().find(|member| member.id == name)
}

/// True when this node knows that `name` has a vote and is not replacing another member any more,
/// or that it is a spare.
fn votes(name: &str) -> Condition {
    let name = name.to_owned();
    Box::new(move |status| {
        find(status, &name)
            .is_some_and(|it| it.is_spare || (it.voter && it.wish.replaces().is_none()))
    })
}

impl Store {
    /// Adds the node called `name`, which waits for this, at `addr`: `host:port`, or the node's
    /// name on a [`crate::Network`]. Returns when it has caught up and has a vote. A learner gets
    /// none, and neither does a spare. There are at most seven voters.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").network(&network).bootstrap().start().await?;
    /// // Neither `bootstrap` nor `join`: it waits.
    /// let n2 = Builder::new("n2").network(&network).start().await?;
    /// n1.store().add_member("n2", "n2").await?;
    /// n2.store().set("k", "v").await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error::Unknown`] when it was or may have been added, but has no vote within
    /// [`Store::timeout`]; or another [`Error`].
    pub async fn add_member(&self, name: &str, addr: &str) -> Result<(), Error> {
        let own = name.to_owned();
        let settled = move |status: &Status| {
            let full = status.members.iter().filter(|it| it.voter).count() >= VOTERS_MAX;
            find(status, &own)
                .is_some_and(|it| it.voter || it.is_spare || full || it.wish == Wish::StaysLearner)
        };
        self.add(name, addr, Place::AsItWishes, Box::new(settled)).await
    }

    /// As [`Store::add_member`], but as a learner: a replica for reads, without a vote until
    /// [`Store::promote_member`]. For a voter, this is [`Error::Rejected`].
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").network(&network).start().await?;
    /// n1.store().set("k", "v").await?;
    /// n1.store().add_learner("n2", "n2").await?;
    /// assert_eq!(n2.store().get("k").await?.as_deref(), Some(&b"v"[..]));
    /// assert_eq!(n2.store().status().await?.role.as_str(), "learner");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn add_learner(&self, name: &str, addr: &str) -> Result<(), Error> {
        let own = name.to_owned();
        let is_in = move |status: &Status| find(status, &own).is_some();
        self.add(name, addr, Place::Learner, Box::new(is_in)).await
    }

    /// Replaces the voter `old` by the node `new` at `addr`, in one step, and returns when that is
    /// done. The old one is removed for good. The new one may wait to be added, or may already be a
    /// learner. If `old` has lost its data and does not run, an empty node may have its name and
    /// its address.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").network(&network).join(["n1"]).start().await?;
    /// let n3 = Builder::new("n3").network(&network).start().await?;
    /// n1.store().replace_member("n2", "n3", "n3").await?;
    /// let members = n1.store().status().await?.members;
    /// let names: Vec<_> = members.iter().map(|member| member.id.as_str()).collect();
    /// assert_eq!(names, ["n1", "n3"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error::Unknown`] when the new one was or may have been added, but has no vote within
    /// [`Store::timeout`]; or another [`Error`].
    pub async fn replace_member(&self, old: &str, new: &str, addr: &str) -> Result<(), Error> {
        let (leaves, comes) = (old.to_owned(), votes(new));
        // Under the same name, only the number tells the new member from the old one.
        let number = find(&self.status().await?, old).map(|member| member.node);
        let done = move |status: &Status| match find(status, &leaves) {
            None => comes(status),
            Some(it) => Some(it.node) != number && (comes(status) || it.wish == Wish::StaysLearner),
        };
        self.add(new, addr, Place::Of(old.to_owned()), Box::new(done)).await
    }

    /// Gives a learner a vote; returns when it has caught up and has the vote. If the policy has
    /// no vote for it, it becomes a spare.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").network(&network).join(["n1"]).learner().start().await?;
    /// n1.store().promote_member("n2").await?;
    /// assert_eq!(n1.store().status().await?.members.iter().filter(|it| it.voter).count(), 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// As [`Store::add_member`].
    pub async fn promote_member(&self, name: &str) -> Result<(), Error> {
        let request = AdminRequest::Promote { member: name.to_owned() };
        self.change(request, votes(name)).await
    }

    /// Takes a voter's vote away; it stays as a learner. This is [`Error::Rejected`] if the other
    /// voters would have no majority without it.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").network(&network).join(["n1"]).start().await?;
    /// n1.store().demote_member("n2").await?;
    /// assert_eq!(n1.store().status().await?.members.iter().filter(|it| it.voter).count(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn demote_member(&self, name: &str) -> Result<(), Error> {
        let member = name.to_owned();
        let request =
            AdminRequest::Demote { member: member.clone(), caution: Caution::KeepMajority };
        let learns = move |status: &Status| find(status, &member).is_none_or(|it| !it.voter);
        self.change(request, Box::new(learns)).await
    }

    /// Removes a member, by name. It can never be added again with that name. This is
    /// [`Error::Rejected`] if the other members would have no majority without it.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").network(&network).join(["n1"]).start().await?;
    /// n1.store().remove_member("n2").await?;
    /// assert_eq!(n1.store().status().await?.members.len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn remove_member(&self, name: impl Into<String>) -> Result<(), Error> {
        let member = name.into();
        let request = AdminRequest::Leave { member, caution: Caution::KeepMajority };
        self.change(request, Box::new(|_| true)).await
    }

    /// Transfers leadership to the member called `to`, or to the most suitable one. Returns when
    /// that member has been elected. If another member wins the election, the transfer is retried
    /// within [`Store::timeout`]. Like any leader, the new leader can lose a later election.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").network(&network).join(["n1"]).start().await?;
    /// n1.store().transfer_leadership(Some("n2")).await?;
    /// let leads = |status: &quorate::Status| status.members.iter().any(|it| it.leader && it.id == "n2");
    /// n2.store().wait_until(leads).await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn transfer_leadership(&self, to: Option<&str>) -> Result<(), Error> {
        let request = AdminRequest::Transfer { to: to.map(str::to_owned) };
        self.change(request, Box::new(|_| true)).await
    }

    /// Sets the policy by which the leader gives and moves votes, or removes it. Nodes that join
    /// beyond its number of voters wait as spares, and take the votes of silent voters.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, MemberPolicy, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").network(&network).zone("a").bootstrap().start().await?;
    /// n1.store().set_member_policy(Some(MemberPolicy { voters: 3, ..Default::default() })).await?;
    /// let joining = |name| Builder::new(name).network(&network).join(["n1"]).start();
    /// let nodes = [joining("n2").await?, joining("n3").await?, joining("n4").await?];
    /// // The leader assigns the votes in the background.
    /// n1.store().wait_until(|status| {
    ///     let voters = status.members.iter().filter(|it| it.voter).count();
    ///     voters == 3 && status.members.iter().any(|it| it.is_spare)
    /// }).await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error::Rejected`] if the policy is not possible; or another [`Error`].
    pub async fn set_member_policy(&self, policy: Option<MemberPolicy>) -> Result<(), Error> {
        self.change(AdminRequest::SetPolicy(policy), Box::new(|_| true)).await
    }

    async fn add(
        &self,
        name: &str,
        addr: &str,
        place: Place,
        until: Condition,
    ) -> Result<(), Error> {
        let mut addr = addr.to_owned();
        if self.finds_by_name() && !addr.contains(':') {
            addr.push_str(&format!(":{LOCAL_PORT}"));
        }
        self.change(AdminRequest::Join { id: Some(name.to_owned()), addr, place }, until).await
    }

    async fn change(&self, request: AdminRequest, until: Condition) -> Result<(), Error> {
        let change = Change { request, until };
        let patience = self.patience();
        match self.ask(|answer| Request::Administer(change, patience, answer)).await?? {
            AdminReply::Refused(reason) => match Reply::err(reason) {
                Reply::Error(error) => Err(Error::Rejected(error)),
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}
