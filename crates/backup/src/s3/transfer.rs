//! Uploads and downloads S3 objects in parts, keeping only one part in memory at a time.
//!
//! Uploads use no temporary file, because a pod often lacks the disk space. The part size is
//! constant, because some servers require equal parts. Completing an upload is not idempotent, so
//! after a failed attempt, an object of the expected size counts as success.

use std::io::{self, Read, Write};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::{Buf as _, Bytes};
use md5::{Digest as _, Md5};
use rusty_s3::Method;

use super::client::Client;
use super::exchange::{Request, is_range};
use crate::destination::Upload;

/// S3 wants at least 5 MiB in each part but the last, and at most 10,000 parts.
const PART_BYTES_MIN: usize = 8 << 20;
const PART_BYTES_MAX: usize = 256 << 20;
const PARTS_MAX: usize = 10_000;

/// Sets a request's body, and the checksum with which the server detects a corrupted body.
fn with_content(mut request: Request, body: Vec<u8>) -> Request {
    request.headers.push(("content-md5", BASE64_STANDARD.encode(Md5::digest(&body))));
    request.body = body.into();
    request
}

/// A multipart upload. Dropping it before its completion aborts it.
pub(super) struct MultipartUpload<'a> {
    client: &'a Client,
    key: String,
    id: String,
    tags: Vec<String>,
    bytes: u64,
    is_complete: bool,
}

pub(super) fn abort(client: &Client, key: &str, id: &str) -> io::Result<()> {
    let mut request = Request::new("abort the upload of", Method::Delete, key.to_owned());
    request.query = vec![("uploadId", id.to_owned())];
    super::unless_missing(client.send(&request).map(drop))
}

impl<'a> MultipartUpload<'a> {
    pub(super) fn begin(client: &'a Client, key: String) -> io::Result<Self> {
        let mut request = client.creating("begin the upload of", Method::Post, key.clone());
        request.query = vec![("uploads", String::new())];
        let id = client.send(&request)?.text("UploadId");
        let id = id.ok_or_else(|| client.unexpected(&request))?;
        Ok(Self { client, key, id, tags: Vec::new(), bytes: 0, is_complete: false })
    }

    fn part(&self) -> Request {
        Request::of_transfer("write a part of", Method::Put, self.key.clone())
    }

    fn write(&mut self, body: Vec<u8>) -> io::Result<()> {
        self.add(with_content(self.part(), body))
    }

    /// Adds a part of `bytes` bytes, which the server copies from the source object that `headers`
    /// specify.
    pub(super) fn copy(
        &mut self,
        headers: Vec<(&'static str, String)>,
        bytes: u64,
    ) -> io::Result<()> {
        self.add(Request { headers, work_bytes: bytes, ..self.part() })
    }

    fn add(&mut self, mut request: Request) -> io::Result<()> {
        if self.tags.len() == PARTS_MAX {
            return Err(io::Error::other(format!(
                "the upload of {} exceeds the S3 limit of {PARTS_MAX} parts",
                self.key
            )));
        }
        self.bytes += request.body.len() as u64 + request.work_bytes;
        let number = (self.tags.len() + 1).to_string();
        request.query = vec![("partNumber", number), ("uploadId", self.id.clone())];
        let answer = self.client.send(&request)?;
        let tag = answer.text("ETag").or_else(|| answer.header("etag").map(str::to_owned));
        self.tags.push(tag.ok_or_else(|| self.client.unexpected(&request))?);
        Ok(())
    }

    pub(super) fn complete(mut self) -> io::Result<()> {
        let parts = (1..).zip(&self.tags).map(|(number, tag)| {
            let tag = tag.replace('&', "&amp;").replace('<', "&lt;");
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>")
        });
        let parts = String::from_iter(parts);
        let mut request =
            Request::of_transfer("complete the upload of", Method::Post, self.key.clone());
        request.headers = vec![("content-type", "application/xml".to_owned())];
        request.query = vec![("uploadId", self.id.clone())];
        request.body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>").into();
        request.work_bytes = self.bytes;
        self.client.complete(&request, self.bytes)?;
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for MultipartUpload<'_> {
    fn drop(&mut self) {
        if !self.is_complete
            && let Err(error) = abort(self.client, &self.key, &self.id)
        {
            tracing::warn!("{error}; its parts stay until it is aborted");
        }
    }
}

/// An object that is being written. A small one takes a single request.
pub(super) struct ObjectUpload<'a> {
    client: &'a Client,
    key: String,
    /// The part size. It is fixed at the start, because some servers require parts of equal size.
    part_bytes: usize,
    part: Vec<u8>,
    multipart: Option<MultipartUpload<'a>>,
}

impl<'a> ObjectUpload<'a> {
    /// Starts an upload. The part size allows for four times `expected_bytes`, and at least 80 GiB.
    pub(super) fn new(client: &'a Client, key: String, expected_bytes: u64) -> Self {
        let share = usize::try_from(expected_bytes).unwrap_or(usize::MAX) / (PARTS_MAX / 4);
        let part_bytes = share.clamp(PART_BYTES_MIN, PART_BYTES_MAX);
        Self { client, key, part_bytes, part: Vec::new(), multipart: None }
    }
}

impl Write for ObjectUpload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == self.part_bytes && !bytes.is_empty() {
            let multipart = match &mut self.multipart {
                Some(multipart) => multipart,
                none => none.insert(MultipartUpload::begin(self.client, self.key.clone())?),
            };
            multipart.write(std::mem::take(&mut self.part))?;
        }
        let free_bytes = self.part_bytes - self.part.len();
        self.part.reserve_exact(free_bytes);
        self.part.write(bytes.get(..free_bytes).unwrap_or(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for ObjectUpload<'_> {
    fn finish(self: Box<Self>) -> io::Result<u64> {
        if let Some(mut multipart) = self.multipart {
            multipart.write(self.part)?;
            let bytes = multipart.bytes;
            return multipart.complete().map(|()| bytes);
        }
        let bytes = self.part.len() as u64;
        let request = self.client.creating("write", Method::Put, self.key);
        self.client.send(&with_content(request, self.part)).map(|_| bytes)
    }
}

/// Downloads an object in ranges. Each range starts where the previous one ended or was
/// interrupted.
pub(super) struct Download {
    client: Client,
    key: String,
    bytes: u64,
    fetched_bytes: u64,
    range: Bytes,
}

impl Download {
    pub(super) fn new(client: Client, key: String, bytes: u64) -> Self {
        Self { client, key, bytes, fetched_bytes: 0, range: Bytes::new() }
    }
}

impl Read for Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let (first, bytes) = (self.fetched_bytes, self.bytes - self.fetched_bytes);
        if self.range.is_empty() && bytes > 0 {
            let bytes = bytes.min(PART_BYTES_MIN as u64);
            let mut request = Request::of_transfer("read", Method::Get, self.key.clone());
            request.headers = vec![("range", format!("bytes={first}-{}", first + bytes - 1))];
            let answer = self.client.send(&request)?;
            let (came_bytes, range) = (answer.body.len() as u64, answer.header("content-range"));
            let is_wanted = if is_range(answer.status, &answer.headers) {
                range.is_none_or(|range| range.starts_with(&format!("bytes {first}-")))
                    && (1..=bytes).contains(&came_bytes)
            } else {
                // A server may answer with the whole object.
                came_bytes == bytes || (first == 0 && came_bytes == self.bytes)
            };
            if !is_wanted {
                return Err(self.client.unexpected(&request));
            }
            (self.range, self.fetched_bytes) = (answer.body, first + came_bytes);
        }
        (&mut self.range).reader().read(into)
    }
}
