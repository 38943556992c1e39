//! Objects of any size, written and read in parts. One part is in memory at a time.

use std::io::{self, Read, Write};

use bytes::{Buf as _, Bytes};
use rusty_s3::Method;

use super::client::{Client, Request};
use crate::destination::Upload;

/// S3 wants at least 5 MiB in each part but the last, and at most 10,000 parts.
const PART_BYTES_MIN: usize = 8 << 20;
const PART_BYTES_MAX: usize = 256 << 20;
const PARTS_MAX: usize = 10_000;

/// A multipart upload. Dropping it before its completion aborts it.
pub(super) struct Multipart<'a> {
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

impl<'a> Multipart<'a> {
    pub(super) fn begin(client: &'a Client, key: String) -> io::Result<Self> {
        let mut request = Request::new("begin the upload of", Method::Post, key.clone());
        request.query = vec![("uploads", String::new())];
        let id = client.send(&request)?.text("UploadId");
        let id = id.ok_or_else(|| client.unexpected(&request))?;
        Ok(Self { client, key, id, tags: Vec::new(), bytes: 0, is_complete: false })
    }

    /// Adds `body`, or `copied_bytes` of the object that `headers` name.
    pub(super) fn add(
        &mut self,
        headers: Vec<(&'static str, String)>,
        body: Bytes,
        copied_bytes: u64,
    ) -> io::Result<()> {
        if self.tags.len() == PARTS_MAX {
            return Err(io::Error::other(format!("{} needs over {PARTS_MAX} parts", self.key)));
        }
        self.bytes += body.len() as u64 + copied_bytes;
        let mut request = Request::new("write a part of", Method::Put, self.key.clone());
        let number = (self.tags.len() + 1).to_string();
        request.query = vec![("partNumber", number), ("uploadId", self.id.clone())];
        (request.headers, request.body, request.work_bytes) = (headers, body, copied_bytes);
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
        let mut request = Request::new("complete the upload of", Method::Post, self.key.clone());
        request.query = vec![("uploadId", self.id.clone())];
        request.body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>").into();
        request.work_bytes = self.bytes;
        self.client.send(&request)?;
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for Multipart<'_> {
    fn drop(&mut self) {
        if !self.is_complete
            && let Err(error) = abort(self.client, &self.key, &self.id)
        {
            tracing::warn!("{error}");
        }
    }
}

/// An object that is being written. A small one takes a single request.
pub(super) struct Uploading<'a> {
    client: &'a Client,
    key: String,
    /// Some servers want parts of equal size, so it is chosen at the beginning.
    part_bytes: usize,
    part: Vec<u8>,
    multipart: Option<Multipart<'a>>,
}

impl<'a> Uploading<'a> {
    /// The object may have four times `expected_bytes`, and 80 GiB in any case.
    pub(super) fn new(client: &'a Client, key: String, expected_bytes: u64) -> Self {
        let share = usize::try_from(expected_bytes).unwrap_or(usize::MAX) / (PARTS_MAX / 4);
        let part_bytes = share.clamp(PART_BYTES_MIN, PART_BYTES_MAX);
        Self { client, key, part_bytes, part: Vec::new(), multipart: None }
    }
}

impl Write for Uploading<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == self.part_bytes && !bytes.is_empty() {
            let multipart = match &mut self.multipart {
                Some(multipart) => multipart,
                none => none.insert(Multipart::begin(self.client, self.key.clone())?),
            };
            multipart.add(Vec::new(), std::mem::take(&mut self.part).into(), 0)?;
        }
        let free_bytes = self.part_bytes - self.part.len();
        self.part.reserve_exact(free_bytes);
        self.part.write(bytes.get(..free_bytes).unwrap_or(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for Uploading<'_> {
    fn finish(self: Box<Self>) -> io::Result<()> {
        if let Some(mut multipart) = self.multipart {
            multipart.add(Vec::new(), self.part.into(), 0)?;
            return multipart.complete();
        }
        let mut request = Request::new("write", Method::Put, self.key);
        request.body = self.part.into();
        self.client.send(&request).map(drop)
    }
}

/// An object that is read range by range, so that a broken connection repeats only one of them.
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
            let mut request = Request::new("read", Method::Get, self.key.clone());
            request.headers = vec![("range", format!("bytes={first}-{}", first + bytes - 1))];
            request.answer_bytes = bytes;
            let range = self.client.send(&request)?.body;
            if range.len() as u64 != bytes {
                return Err(self.client.unexpected(&request));
            }
            (self.range, self.fetched_bytes) = (range, first + bytes);
        }
        (&mut self.range).reader().read(into)
    }
}
