//! Reads request bodies, enforcing a size limit per request and a memory limit across all
//! connections.

use axum::body::{Body, HttpBody};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;

use crate::budget::Reserved;
use crate::client::Client;
use crate::error::{Problem, ProblemKind};

/// A body that was read, and its share of the memory for all connections.
#[derive(Debug)]
pub(crate) struct HeldBody {
    /// Its bytes.
    pub(crate) bytes: Bytes,
    _reserved: Reserved,
}

/// Reads `body`, which may have at most `bytes_max` bytes.
///
/// The length that the client announces is used only to refuse a body that is too large. Memory is
/// taken as bytes arrive.
///
/// # Errors
/// The body is too large, there is no memory, or the client disconnected.
pub(crate) async fn read(
    client: &Client,
    body: Body,
    bytes_max: usize,
) -> Result<HeldBody, Problem> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > bytes_max {
        return Err(too_large(bytes_max));
    }
    let mut reserved = client.reserve();
    let mut pieces = Pieces::None;
    let mut length = 0_usize;
    let mut body = body;
    while let Some(frame) = body.frame().await {
        let frame = frame
            .map_err(|_| Problem::bad("The request body is incomplete. Send the request again."))?;
        let Ok(data) = frame.into_data() else { continue };
        length = length.saturating_add(data.len());
        if length > bytes_max {
            return Err(too_large(bytes_max));
        }
        if !reserved.grow(data.len()) {
            let detail = "Nothing was changed: this node has reached its memory limit for \
                          unfinished requests. Retry later, at a lower rate.";
            return Err(Problem::new(ProblemKind::Overloaded, detail));
        }
        pieces = pieces.with(data);
    }
    Ok(HeldBody { bytes: pieces.join(), _reserved: reserved })
}

fn too_large(bytes_max: usize) -> Problem {
    let detail = format!(
        "The request body exceeds the limit of {bytes_max} bytes. Split the data across several \
         keys or requests."
    );
    Problem::new(ProblemKind::TooLarge, detail)
}

/// The parts of a body. A body in one part is not copied.
enum Pieces {
    None,
    One(Bytes),
    Many(BytesMut),
}

impl Pieces {
    fn with(self, data: Bytes) -> Self {
        match self {
            Self::None => Self::One(data),
            Self::One(first) => {
                let mut many = BytesMut::from(first);
                many.extend_from_slice(&data);
                Self::Many(many)
            }
            Self::Many(mut many) => {
                many.extend_from_slice(&data);
                Self::Many(many)
            }
        }
    }

    fn join(self) -> Bytes {
        match self {
            Self::None => Bytes::new(),
            Self::One(bytes) => bytes,
            Self::Many(bytes) => bytes.freeze(),
        }
    }
}
