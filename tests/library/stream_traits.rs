//! Checks that scans, subscriptions, watches and observers keep their traits and methods while
//! `StreamExt` is in scope. The code only has to compile.

use std::fmt::Debug;

use futures_util::StreamExt as _;
use quorate::versioned::{Batch, Observed, Observer, Watch};
use quorate::{Bytes, Error, Message, ResultStream, Scan, Subscription};

const _: () = {
    const fn is_shareable<T: Send + Sync + Unpin + Debug>() {}
    const fn is_movable<T: Send + Unpin + Debug + 'static>() {}
    is_shareable::<(Scan, Subscription, Watch, Observer)>();
    is_movable::<ResultStream<Batch>>();
    let _ = inherent_methods_keep_their_types;
};

async fn inherent_methods_keep_their_types(
    mut scan: Scan,
    subscription: &mut Subscription,
    watch: &mut Watch,
    observer: &mut Observer,
) -> Result<(), Error> {
    let _key: Option<Bytes> = scan.next().await?;
    let _keys: Vec<Bytes> = scan.clone().collect().await?;
    let _message: Message = subscription.next().await?;
    let _batch: Batch = watch.next().await?;
    let _observed: Observed = observer.next().await?;
    let _item: Option<Result<Bytes, Error>> = scan.into_stream().next().await;
    Ok(())
}
