//! Writes the output file of a backup or an export. The file has a temporary name until it is
//! complete.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use crate::failure::Failure;
use crate::settings::layers::Layers;
use crate::settings::path;

/// The file name that selects standard input or output.
pub(crate) const STANDARD: &str = "-";

const LOCAL_ONLY: &str = "specify a path on this machine, or use - and pipe the output to an \
                          upload program. If the value is a relative path, prefix it with ./";

/// The argument FILE.
pub(crate) fn name(layers: &Layers) -> Result<String, Failure> {
    layers.require(
        "file",
        |text| match text {
            STANDARD => Ok(text.to_owned()),
            _ if path::looks_remote(text) => Err(LOCAL_ONLY.to_owned()),
            _ => path::resolve(text),
        },
        "specify a file, or - for standard output",
    )
}

pub(crate) fn within(path: &Path, error: &io::Error) -> Failure {
    Failure::other(format!("{}: {error}", path.display()))
}

/// Calls `fill` to write the file `name`. `what` describes the content in errors. Returns `None`
/// for standard output, where messages would mix with the data.
pub(crate) fn write<T>(
    name: &str,
    what: &str,
    standard: &mut dyn Write,
    fill: impl FnOnce(&mut dyn Write) -> Result<T, Failure>,
) -> Result<Option<T>, Failure> {
    if name == STANDARD {
        if io::stdout().is_terminal() {
            let why = format!(
                "{what} is binary data and can't be written to a terminal; specify a file, or \
                 redirect the output"
            );
            return Err(Failure::usage(why));
        }
        return fill(standard).map(|_| None);
    }
    let path = Path::new(name);
    if fs::exists(path).map_err(|error| within(path, &error))? {
        return Err(Failure::other(format!(
            "{name} already exists, and {what} never overwrites a file; choose another name"
        )));
    }
    let made = PartialFile::create(path)?;
    let filled = fill(&mut &made.file)?;
    made.publish(path)?;
    Ok(Some(filled))
}

/// A file with a temporary name until it is complete.
struct PartialFile {
    path: PathBuf,
    file: File,
    whole: bool,
}

impl PartialFile {
    fn create(target: &Path) -> Result<Self, Failure> {
        let mut name = target.file_name().unwrap_or_default().to_owned();
        name.push(format!(".partial-{}", std::process::id()));
        let path = target.with_file_name(name);
        let file = File::create_new(&path).map_err(|error| within(target, &error))?;
        Ok(Self { path, file, whole: false })
    }

    fn publish(mut self, target: &Path) -> Result<(), Failure> {
        let publish = || {
            self.file.sync_all()?;
            // Unlike a rename, a link never replaces an existing file.
            fs::hard_link(&self.path, target)?;
            fs::remove_file(&self.path)?;
            let dir = target.parent().filter(|dir| !dir.as_os_str().is_empty());
            File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
        };
        publish().map_err(|error| within(target, &error))?;
        self.whole = true;
        Ok(())
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if !self.whole {
            // Ignore a failure to remove the incomplete file, whose name marks it as incomplete.
            drop(fs::remove_file(&self.path));
        }
    }
}
