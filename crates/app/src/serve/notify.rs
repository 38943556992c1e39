//! Reports readiness and shutdown to systemd when the service uses `Type=notify`.

use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::{env, io};

use crate::platform;

/// The state to report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The node serves clients, with or without a majority.
    Ready,
    /// The node is shutting down.
    Stopping,
}

/// Reports `state` to systemd. Does nothing unless `NOTIFY_SOCKET` is set.
pub(crate) fn tell(state: State) {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(socket.as_bytes(), state) {
        tracing::warn!(%error, "systemd could not be notified that this node is {state:?}");
    }
}

/// Sends `state` to `socket`. A name that begins with `@` is an abstract socket address.
fn send(socket: &[u8], state: State) -> io::Result<()> {
    let address = match socket.strip_prefix(b"@") {
        Some(name) => platform::abstract_socket_addr(name)?,
        None => SocketAddr::from_pathname(std::ffi::OsStr::from_bytes(socket))?,
    };
    let text: &[u8] = match state {
        State::Ready => b"READY=1",
        State::Stopping => b"STOPPING=1",
    };
    UnixDatagram::unbound()?.send_to_addr(text, &address).map(drop)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn path_and_abstract_sockets_both_receive_the_notification() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("notify");
        let name = format!("quorate-test-{}", std::process::id());
        let named = platform::abstract_socket_addr(name.as_bytes()).unwrap();
        for (listener, socket) in [
            (UnixDatagram::bind(&file).unwrap(), file.as_os_str().as_bytes().to_vec()),
            (UnixDatagram::bind_addr(&named).unwrap(), format!("@{name}").into_bytes()),
        ] {
            send(&socket, State::Ready).unwrap();
            let mut buffer = [0; 32];
            let bytes = listener.recv(&mut buffer).unwrap();
            assert_eq!(&buffer[..bytes], b"READY=1");
        }
    }
}
