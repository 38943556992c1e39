//! Listens on a Unix socket, and creates and removes the socket file.

use std::fs::{self, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::task::{Context, Poll, ready};

use rustix::io::Errno;
use rustix::net::SocketAddrUnix;
use tokio::net::{UnixListener, UnixSocket, UnixStream};

use crate::net::{Listener, Stream, UNIX_SCHEME};
use crate::peer::PeerState;

/// A client of a Unix socket has no address, but logs and CLIENT LIST need a `host:port`.
const CONNECTION_ADDR: &str = "unix:0";

struct SocketListener {
    listener: UnixListener,
    path: PathBuf,
    inode: u64,
}

pub(super) fn listen(path: &Path, mode: u32, backlog: u32) -> io::Result<Box<dyn Listener>> {
    remove_if_stale(path)?;
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    // Order matters: no client can connect before `listen`, whatever the umask allows.
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    let inode = fs::symlink_metadata(path)?.ino();
    Ok(Box::new(SocketListener { listener: socket.listen(backlog)?, path: path.to_owned(), inode }))
}

/// Removes the socket file of a process that was killed. Fails if anything else is at `path`.
fn remove_if_stale(path: &Path) -> io::Result<()> {
    let metadata = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    if !metadata.file_type().is_socket() {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the file is not a socket"));
    }
    // This socket is non-blocking, so a listener with a full backlog cannot delay the start.
    match rustix::net::connect(UnixSocket::new_stream()?, &SocketAddrUnix::new(path)?) {
        Err(Errno::CONNREFUSED) => fs::remove_file(path),
        Ok(()) | Err(Errno::AGAIN) => {
            Err(io::Error::new(io::ErrorKind::AddrInUse, "another process is using the socket"))
        }
        Err(error) => Err(error.into()),
    }
}

impl Listener for SocketListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        let (stream, _) = ready!(self.listener.poll_accept(cx))?;
        Poll::Ready(Ok(Box::new(stream)))
    }

    fn local_addr(&self) -> String {
        format!("{UNIX_SCHEME}{}", self.path.display())
    }
}

impl Drop for SocketListener {
    fn drop(&mut self) {
        // Another process may have replaced the file.
        let is_own = fs::symlink_metadata(&self.path).is_ok_and(|file| file.ino() == self.inode);
        if is_own && let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(%error, path = %self.path.display(), "could not remove the socket file");
        }
    }
}

impl Stream for UnixStream {
    fn peer_addr(&self) -> String {
        CONNECTION_ADDR.to_owned()
    }

    fn local_addr(&self) -> String {
        CONNECTION_ADDR.to_owned()
    }

    fn move_to_this_thread(&mut self) -> io::Result<()> {
        *self = Self::from_std(self.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }

    fn peer_state(&self) -> PeerState {
        super::net::peer_state_of(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Disk as _;
    use crate::real::disk::RealDisk;
    use crate::real::platform::Native;
    use crate::real::run;

    #[test]
    fn a_directory_with_only_a_socket_counts_as_empty() {
        let dir = tempfile::tempdir().unwrap();
        run(async move {
            let _listener = listen(&dir.path().join("socket"), 0o600, 8).unwrap();
            assert!(RealDisk::<Native>::new().list(dir.path()).unwrap().is_empty());
        })
        .unwrap();
    }

    #[test]
    fn a_live_socket_and_other_files_are_never_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        run(async move {
            let failure = || listen(&path, 0o600, 8).err().map(|error| error.kind());
            let listener = listen(&path, 0o600, 8).unwrap();
            assert_eq!(failure(), Some(io::ErrorKind::AddrInUse));
            let other = path.with_file_name("other");
            fs::write(&other, "data").unwrap();
            fs::rename(&other, &path).unwrap();
            drop(listener);
            assert_eq!(failure(), Some(io::ErrorKind::AlreadyExists));
            assert_eq!(fs::read(&path).unwrap(), b"data");
        })
        .unwrap();
    }
}
