//! Polls the certificate files, and reloads them when an operator replaces them while the node
//! runs.

use std::future::{Future as _, poll_fn};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use quorate_env::Env;
use tokio::sync::watch;

use crate::error::TlsError;
use crate::handshake::on_lane;
use crate::pem::read;

/// How often the files are read. Their contents are compared, because systems that mount secrets
/// replace a link, and file system events do not report that.
const PAUSE: Duration = Duration::from_secs(10);

/// A handle that makes a server check its certificate files for changes immediately. It works on
/// any thread, and clones refer to the same server.
#[derive(Clone, Debug, Default)]
pub struct Renewal(watch::Sender<()>);

impl Renewal {
    /// Checks the files now.
    pub fn now(&self) {
        self.0.send_replace(());
    }
}

/// The contents of the files, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileContents(pub(crate) Vec<Vec<u8>>);

impl FileContents {
    fn of(paths: &[PathBuf]) -> Result<Self, TlsError> {
        paths.iter().map(|path| read(path)).collect::<Result<_, _>>().map(Self)
    }
}

type ReloadFn = Arc<dyn Fn(&FileContents) -> Result<(), TlsError> + Send + Sync>;

/// A set of certificate files that are reloaded when their contents change.
pub struct WatchedFiles {
    paths: Vec<PathBuf>,
    contents: FileContents,
    take_over: ReloadFn,
}

impl std::fmt::Debug for WatchedFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "WatchedFiles({:?})", self.paths)
    }
}

impl WatchedFiles {
    /// Reads the files. `make` turns their contents into the value that is returned, now and
    /// whenever they change.
    pub(crate) fn new<T: Clone + Send + 'static>(
        paths: Vec<PathBuf>,
        make: impl Fn(&FileContents) -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<(Arc<Mutex<T>>, Self), TlsError> {
        let contents = FileContents::of(&paths)?;
        let current = crate::handshake::shared(make(&contents)?);
        let kept = Arc::clone(&current);
        let take_over = move |contents: &FileContents| {
            let made = make(contents)?;
            *crate::handshake::locked(&kept) = made;
            Ok(())
        };
        Ok((current, Self { paths, contents, take_over: Arc::new(take_over) }))
    }

    /// Monitors the files indefinitely, and reloads them when they change. If the new contents are
    /// invalid, or only some files have been replaced, the old certificates stay in use.
    pub async fn renew(self, env: Env, renewal: Renewal) {
        let Self { paths, mut contents, take_over } = self;
        // Use a separate thread from the handshakes, because file I/O can hang.
        let lane = Mutex::new(env.tasks.background_lane("tls-files"));
        let mut asked = renewal.0.subscribe();
        let mut complaint = String::new();
        loop {
            let mut timer = env.clock.sleep(PAUSE);
            let mut changed = pin!(asked.changed());
            poll_fn(|cx| match changed.as_mut().poll(cx) {
                Poll::Ready(_) => Poll::Ready(()),
                Poll::Pending => timer.as_mut().poll(cx),
            })
            .await;
            let (known, paths, take_over) = (contents.clone(), paths.clone(), take_over.clone());
            let look = on_lane(&lane, move || {
                let read = FileContents::of(&paths)?;
                if read == known {
                    return Ok(None);
                }
                take_over(&read).map(|()| Some(read))
            });
            match look.await {
                Ok(None) => complaint.clear(),
                Ok(Some(read)) => {
                    contents = read;
                    complaint.clear();
                    tracing::info!("certificates were renewed; open connections keep theirs");
                }
                Err(error) => {
                    let text = TlsError::to_string(&error);
                    if text != complaint {
                        tracing::warn!("certificates are not renewed: {text}");
                        complaint = text;
                    }
                }
            }
        }
    }
}
