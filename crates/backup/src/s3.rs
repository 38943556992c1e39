//! Implements a backup location under a prefix in an S3 bucket.

mod client;
mod credentials;
mod exchange;
mod options;
mod profile;
mod refusal;
mod settings;
mod transfer;

use std::io::{self, Read};
use std::sync::Arc;

use rusty_s3::Method;

use self::client::{Client, has_size};
pub use self::credentials::RoleSource;
use self::exchange::{Request, text_of};
pub use self::options::{EnvLookup, Options};
pub use self::settings::{AddressingStyle, Encryption, Location, Settings, endpoint, region};
use self::transfer::{Download, MultipartUpload, ObjectUpload};
use crate::destination::{Destination, File, Upload, first_after};

/// S3 copies at most 5 GB in one request. Larger objects are copied in parts of this size.
const COPIED_BYTES_MAX: u64 = 1 << 30;
/// The page limit of a listing. At 1,000 names per page, more pages mean that the server is
/// looping.
const PAGES_MAX: usize = 1000;

/// A backup location under a prefix in an S3 bucket.
#[derive(Clone, Debug)]
pub struct Bucket {
    client: Client,
    location: Location,
    endpoint: Option<String>,
}

impl Bucket {
    /// Creates the destination for `location`, without contacting the server.
    ///
    /// # Errors
    /// The settings can't be used; the text gives the reason.
    pub fn new(location: Location, settings: Settings) -> Result<Self, String> {
        let endpoint = settings.endpoint.as_ref().map(|url| url.authority().to_owned());
        Ok(Self { client: Client::new(&location.bucket, settings)?, location, endpoint })
    }

    /// Aborts uploads, downloads and copies once `is_stopped` returns true. Cleanup requests still
    /// work.
    pub fn stop_when(&mut self, is_stopped: impl Fn() -> bool + Send + Sync + 'static) {
        self.client.is_stopped = Arc::new(is_stopped);
    }

    fn key(&self, name: &str) -> String {
        match self.location.path.as_str() {
            "" => name.to_owned(),
            path => format!("{path}/{name}"),
        }
    }

    /// Calls `take` with the name and the XML of each `item` of a paginated listing. `markers`
    /// pairs each continuation element of a response with its request parameter. Stops after a page
    /// for whose last item `take` has returned false.
    fn each(
        &self,
        (mut request, item): (Request, &str),
        markers: &[(&str, &'static str)],
        take: &mut dyn FnMut(&str, roxmltree::Node<'_, '_>) -> Option<bool>,
    ) -> io::Result<()> {
        let (first_query, directory) = (request.query.clone(), self.key(""));
        for _ in 0..PAGES_MAX {
            let answer = self.client.send(&request)?;
            let document = answer.xml().ok_or_else(|| self.client.unexpected(&request))?;
            let (page, mut wants_more) = (document.root_element(), true);
            for node in page.children().filter(|node| node.has_tag_name(item)) {
                let name = text_of(node, "Key").and_then(|key| key.strip_prefix(&directory));
                if let Some(name) = name.filter(|name| !name.contains('/')) {
                    wants_more =
                        take(name, node).ok_or_else(|| self.client.unexpected(&request))?;
                }
            }
            if !wants_more || text_of(page, "IsTruncated") != Some("true") {
                return Ok(());
            }
            request.query.clone_from(&first_query);
            for (element, parameter) in markers {
                let marker = text_of(page, element);
                let marker = marker.ok_or_else(|| self.client.unexpected(&request))?;
                request.query.push((parameter, marker.to_owned()));
            }
        }
        Err(io::Error::other(format!(
            "{self}: the S3 listing exceeds the limit of {PAGES_MAX} pages"
        )))
    }

    fn copy(&self, file: &File, to: &str) -> io::Result<()> {
        let source = ("x-amz-copy-source", self.client.source(&self.key(&file.name)));
        if file.bytes <= COPIED_BYTES_MAX {
            let mut request = self.client.creating("copy to", Method::Put, self.key(to));
            request.headers.push(source);
            request.work_bytes = file.bytes;
            return self.client.send(&request).map(drop);
        }
        let mut multipart = MultipartUpload::begin(&self.client, self.key(to))?;
        for first in (0..file.bytes.div_ceil(COPIED_BYTES_MAX)).map(|at| at * COPIED_BYTES_MAX) {
            let bytes = COPIED_BYTES_MAX.min(file.bytes - first);
            let range = ("x-amz-copy-source-range", format!("bytes={first}-{}", first + bytes - 1));
            multipart.copy(vec![source.clone(), range], bytes)?;
        }
        multipart.complete()
    }
}

impl std::fmt::Display for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.location.fmt(f)
    }
}

impl Destination for Bucket {
    fn is_directory(&self) -> bool {
        false
    }

    fn endpoint(&self) -> Option<&str> {
        self.endpoint.as_deref()
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<File>> {
        self.list_after(prefix, "", usize::MAX)
    }

    /// Filters and sorts the listing, because some servers ignore `start-after` or do not sort.
    fn list_after(&self, prefix: &str, after: &str, count: usize) -> io::Result<Vec<File>> {
        let mut request = Request::new("list", Method::Get, String::new());
        request.query = vec![("list-type", "2".to_owned()), ("prefix", self.key(prefix))];
        request.query.extend((!after.is_empty()).then(|| ("start-after", self.key(after))));
        let markers = [("NextContinuationToken", "continuation-token")];
        let (mut files, mut previous, mut is_sorted) = (Vec::new(), String::new(), true);
        self.each((request, "Contents"), &markers, &mut |name, node| {
            let bytes = text_of(node, "Size")?.parse().ok()?;
            is_sorted &= previous.as_str() < name;
            name.clone_into(&mut previous);
            files.extend((name > after).then(|| File { name: name.to_owned(), bytes }));
            Some(!is_sorted || files.len() < count)
        })?;
        Ok(first_after(files, after, count))
    }

    fn create(&self, name: &str, expected_bytes: u64) -> io::Result<Box<dyn Upload + '_>> {
        Ok(Box::new(ObjectUpload::new(&self.client, self.key(name), expected_bytes)))
    }

    fn open(&self, file: &File) -> io::Result<Box<dyn Read>> {
        Ok(Box::new(Download::new(self.client.clone(), self.key(&file.name), file.bytes)))
    }

    /// S3 can't rename. The server copies the object, which appears only when it is complete.
    fn rename(&self, file: &File, to: &str) -> io::Result<()> {
        self.copy(file, to)?;
        let head = Request::of_transfer("read the metadata of", Method::Head, self.key(to));
        if !has_size(&self.client.send(&head)?, file.bytes) {
            self.remove(to)?;
            return Err(io::Error::other(format!(
                "{self}: the size of the copied object {to} differs from the original"
            )));
        }
        // The copy is good even if this fails. Retention tries again, and reports its failure.
        drop(self.remove(&file.name));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let request = Request::new("remove", Method::Delete, self.key(name));
        unless_missing(self.client.send(&request).map(drop))
    }

    /// Aborts multipart uploads. MinIO lists no uploads for a prefix, but removes stale uploads
    /// itself.
    fn abort_uploads(&self, prefix: &str, chosen: &dyn Fn(&str) -> bool) -> io::Result<()> {
        let mut request = Request::new("list the multipart uploads of", Method::Get, String::new());
        request.query = vec![("uploads", String::new()), ("prefix", self.key(prefix))];
        let markers = [("NextKeyMarker", "key-marker"), ("NextUploadIdMarker", "upload-id-marker")];
        let mut uploads = Vec::new();
        let listed = self.each((request, "Upload"), &markers, &mut |name, node| {
            // A rename copies the `.partial` object, so an unfinished copy is an upload under the
            // final name.
            if chosen(name) || chosen(&format!("{name}.partial")) {
                uploads.push((self.key(name), text_of(node, "UploadId")?.to_owned()));
            }
            Some(true)
        });
        // Some servers respond with 404 if there are no uploads.
        unless_missing(listed)?;
        uploads.iter().try_for_each(|(key, id)| transfer::abort(&self.client, key, id))
    }
}

fn unless_missing(outcome: io::Result<()>) -> io::Result<()> {
    outcome
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests;
