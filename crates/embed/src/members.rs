//! Implements the methods of [`Store`] that add, remove, replace, promote and demote members,
//! transfer leadership, and set the member policy.

use quorate_api::limits::VOTERS_MAX;
use quorate_api::status::{MemberStatus, Wish};
use quorate_api::{AdminReply, AdminRequest, MemberPolicy, Place, QuorumCheck, Reply, Status};

use crate::builder::LOCAL_PORT;
use crate::error::Error;
use crate::requests::{MembershipChange, StatusPredicate, StoreRequest};
use crate::store::Store;

fn find<'a>(status: &'a Status, name: &str) -> Option<&'a MemberStatus> {
    status.members.iter().find(|member| member.id == name)
}

/// Returns a condition that holds when this node's status lists `name` as a spare (a non-voting
/// standby member), or as a voter that is not in the middle of replacing another member.
fn votes(name: &str) -> StatusPredicate {
    let name = name.to_owned();
    Box::new(move |status| {
        find(status, &name)
            .is_some_and(|it| it.is_spare || (it.voter && it.wish.replaces().is_none()))
    })
}

impl Store {
    /// Adds the node `name` to the cluster. The node must be running and waiting to be added.
    /// `addr` is the node's `host:port`, or its name on a [`crate::Network`].
    ///
    /// Returns when the node has caught up and become a voter. The node joins without a vote if it
    /// was started as a learner, if the member policy makes it a spare (a standby that can replace
    /// a failed voter), or if the cluster already has the maximum of seven voters.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").in_memory().network(&network).bootstrap().start().await?;
    /// // Without `bootstrap` or `join`, the node waits to be added.
    /// let n2 = Builder::new("n2").in_memory().network(&network).start().await?;
    /// n1.store().add_member("n2", "n2").await?;
    /// n2.store().set("k", "v").await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Unknown`] if the node may have been added but did not become a voter within
    /// [`Store::timeout`]. See [`Error`] for other failures.
    pub async fn add_member(&self, name: &str, addr: &str) -> Result<(), Error> {
        let own = name.to_owned();
        let settled = move |status: &Status| {
            let full = status.members.iter().filter(|it| it.voter).count() >= VOTERS_MAX;
            find(status, &own)
                .is_some_and(|it| it.voter || it.is_spare || full || it.wish == Wish::StaysLearner)
        };
        self.add(name, addr, Place::AsItWishes, Box::new(settled)).await
    }

    /// Adds the node `name` as a learner, which replicates the data and serves reads but does not
    /// vote until you call [`Store::promote_member`]. The arguments are the same as for
    /// [`Store::add_member`].
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").in_memory().network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").in_memory().network(&network).start().await?;
    /// n1.store().set("k", "v").await?;
    /// n1.store().add_learner("n2", "n2").await?;
    /// assert_eq!(n2.store().get("k").await?.as_deref(), Some(&b"v"[..]));
    /// assert_eq!(n2.store().status().await?.role.as_str(), "learner");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the node is already a voter. See [`Error`] for other
    /// failures.
    pub async fn add_learner(&self, name: &str, addr: &str) -> Result<(), Error> {
        let own = name.to_owned();
        let is_in = move |status: &Status| find(status, &own).is_some();
        self.add(name, addr, Place::Learner, Box::new(is_in)).await
    }

    /// Replaces the voter `old` with the node `new` at `addr` in a single step, and waits until the
    /// replacement is complete. `old` is removed permanently.
    ///
    /// `new` must either be waiting to be added or already be a learner. If `old` has lost its data
    /// and is not running, `new` may be an empty node with the same name and address.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").in_memory().network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").in_memory().network(&network).join(["n1"]).start().await?;
    /// let n3 = Builder::new("n3").in_memory().network(&network).start().await?;
    /// n1.store().replace_member("n2", "n3", "n3").await?;
    /// let members = n1.store().status().await?.members;
    /// let names: Vec<_> = members.iter().map(|member| member.id.as_str()).collect();
    /// assert_eq!(names, ["n1", "n3"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Unknown`] if `new` may have been added but did not become a voter within
    /// [`Store::timeout`]. See [`Error`] for other failures.
    pub async fn replace_member(&self, old: &str, new: &str, addr: &str) -> Result<(), Error> {
        let (leaves, comes) = (old.to_owned(), votes(new));
        // If `old` and `new` are the same name, only the numeric node ID distinguishes the two
        // members.
        let number = find(&self.status().await?, old).map(|member| member.node);
        let done = move |status: &Status| match find(status, &leaves) {
            None => comes(status),
            Some(it) => Some(it.node) != number && (comes(status) || it.wish == Wish::StaysLearner),
        };
        self.add(new, addr, Place::Of(old.to_owned()), Box::new(done)).await
    }

    /// Promotes the learner `name`, and waits until it has caught up and become a voter. If the
    /// member policy does not allow the learner to vote, the learner becomes a spare instead: a
    /// non-voting member that can later replace a failed voter.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").in_memory().network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").in_memory().network(&network).join(["n1"]).learner().start().await?;
    /// n1.store().promote_member("n2").await?;
    /// assert_eq!(n1.store().status().await?.members.iter().filter(|it| it.voter).count(), 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Unknown`] if the promotion may have been accepted but did not complete
    /// within [`Store::timeout`]. See [`Error`] for other failures.
    pub async fn promote_member(&self, name: &str) -> Result<(), Error> {
        let request = AdminRequest::Promote { member: name.to_owned() };
        self.change(request, votes(name)).await
    }

    /// Demotes the voter `name` to a learner.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").in_memory().network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").in_memory().network(&network).join(["n1"]).start().await?;
    /// n1.store().demote_member("n2").await?;
    /// assert_eq!(n1.store().status().await?.members.iter().filter(|it| it.voter).count(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the remaining voters could not form a majority. See [`Error`]
    /// for other failures.
    pub async fn demote_member(&self, name: &str) -> Result<(), Error> {
        let member = name.to_owned();
        let request = AdminRequest::Demote {
            member: member.clone(),
            quorum_check: QuorumCheck::KeepMajority,
        };
        let learns = move |status: &Status| find(status, &member).is_none_or(|it| !it.voter);
        self.change(request, Box::new(learns)).await
    }

    /// Permanently removes the member `name` from the cluster. The name cannot be used again.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").in_memory().network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").in_memory().network(&network).join(["n1"]).start().await?;
    /// n1.store().remove_member("n2").await?;
    /// assert_eq!(n1.store().status().await?.members.len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the remaining voters could not form a majority. See [`Error`]
    /// for other failures.
    pub async fn remove_member(&self, name: impl Into<String>) -> Result<(), Error> {
        let member = name.into();
        let request = AdminRequest::Leave { member, quorum_check: QuorumCheck::KeepMajority };
        self.change(request, Box::new(|_| true)).await
    }

    /// Transfers leadership to the member named `to`, or to the most suitable member if `to` is
    /// `None`. Returns when that member has been elected.
    ///
    /// If another member wins the election, the transfer is retried within [`Store::timeout`]. Like
    /// any leader, the new leader can lose a later election.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").in_memory().network(&network).bootstrap().start().await?;
    /// let n2 = Builder::new("n2").in_memory().network(&network).join(["n1"]).start().await?;
    /// n1.store().transfer_leadership(Some("n2")).await?;
    /// let leads = |status: &quorate::Status| status.members.iter().any(|it| it.leader && it.id == "n2");
    /// n2.store().wait_until(leads).await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn transfer_leadership(&self, to: Option<&str>) -> Result<(), Error> {
        let request = AdminRequest::Transfer { to: to.map(str::to_owned) };
        self.change(request, Box::new(|_| true)).await
    }

    /// Sets the member policy, or removes the policy if `policy` is `None`.
    ///
    /// With a policy, the leader maintains the configured number of voters automatically.
    /// Additional nodes join as non-voting spares, and a spare replaces a voter that stays
    /// unreachable.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # use quorate::{Builder, MemberPolicy, Network};
    /// # let network = Network::new();
    /// let n1 = Builder::new("n1").in_memory().network(&network).zone("a").bootstrap().start().await?;
    /// n1.store().set_member_policy(Some(MemberPolicy { voters: 3, ..Default::default() })).await?;
    /// let joining = |name| Builder::new(name).in_memory().network(&network).join(["n1"]).start();
    /// let nodes = [joining("n2").await?, joining("n3").await?, joining("n4").await?];
    /// // The leader selects the voters in the background.
    /// n1.store().wait_until(|status| {
    ///     let voters = status.members.iter().filter(|it| it.voter).count();
    ///     voters == 3 && status.members.iter().any(|it| it.is_spare)
    /// }).await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the policy is invalid. See [`Error`] for other failures.
    pub async fn set_member_policy(&self, policy: Option<MemberPolicy>) -> Result<(), Error> {
        self.change(AdminRequest::SetPolicy(policy), Box::new(|_| true)).await
    }

    async fn add(
        &self,
        name: &str,
        addr: &str,
        place: Place,
        until: StatusPredicate,
    ) -> Result<(), Error> {
        let mut addr = addr.to_owned();
        if self.finds_by_name() && !addr.contains(':') {
            addr.push_str(&format!(":{LOCAL_PORT}"));
        }
        self.change(AdminRequest::Join { id: Some(name.to_owned()), addr, place }, until).await
    }

    async fn change(&self, request: AdminRequest, until: StatusPredicate) -> Result<(), Error> {
        let change = MembershipChange { request, until };
        let timeout = self.request_timeout();
        match self.ask(|answer| StoreRequest::Administer(change, timeout, answer)).await?? {
            AdminReply::Refused(reason) => match Reply::err(reason) {
                Reply::Error(error) => Err(Error::rejected(error)),
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}
