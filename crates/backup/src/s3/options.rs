//! Fills in unspecified S3 settings from the environment variables and configuration files of the
//! AWS tools.

use std::path::{Path, PathBuf};

use url::Url;

use super::credentials::{Credentials, FileOrigin, ParsedFile, Profile, RoleSource};
use super::profile::{DEFAULT, unquoted};
use super::settings::{AddressingStyle, Encryption, Settings, endpoint, region};

/// Looks up a variable of the environment.
pub type EnvLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The S3 settings that the user has configured for Quorate. They override environment variables,
/// which override a profile.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The server's URL, as parsed by [`endpoint`].
    pub endpoint: Option<Url>,
    /// The region, as parsed by [`region`].
    pub region: Option<String>,
    /// Whether requests name the bucket in the path or in the host name.
    pub style: Option<AddressingStyle>,
    /// The file with the CAs that are trusted.
    pub ca: Option<PathBuf>,
    /// The file to read instead of `~/.aws/credentials`.
    pub credentials_file: Option<PathBuf>,
    /// The profile to use instead of `AWS_PROFILE`.
    pub profile: Option<String>,
    /// The provider of an IAM role's credentials. With `None`, no provider is ever contacted.
    pub role_source: Option<RoleSource>,
    /// The server-side encryption to request for new objects.
    pub encryption: Encryption,
}

/// A value, and the variable or file that it comes from.
type SourcedValue = (String, String);

/// Parses a value if it is set. An error does not quote the value, because a URL may have a
/// password.
fn parsed<T>(
    written: Option<SourcedValue>,
    parse: fn(&str) -> Result<T, String>,
) -> Result<Option<T>, String> {
    let wrong = |place, advice| format!("{place} is invalid: {advice}");
    written.map(|(text, place)| parse(&text).map_err(|advice| wrong(place, advice))).transpose()
}

/// The first of `names` that any of `files` has in `section`.
fn in_files(files: &[ParsedFile], section: &str, names: &[&str]) -> Option<SourcedValue> {
    names.iter().find_map(|name| {
        files.iter().find_map(|file| {
            let text = file.sections.get(section)?.get(name)?;
            Some((text.to_owned(), format!("{name} in {}", file.path)))
        })
    })
}

impl Options {
    /// Resolves the settings that the AWS tools would use in this environment. Contacts no server.
    ///
    /// # Errors
    /// There are no credentials, or a value is invalid. The message explains how to fix it.
    pub fn complete(self, variables: EnvLookup<'_>) -> Result<Settings, String> {
        // Strip quotes, which some launchers keep when they read an environment file.
        let variable = |name: &str| {
            Some(unquoted(&variables(name)?).to_owned()).filter(|text| !text.is_empty())
        };
        let mut profile = self.profile(&variable);
        let files = profile.load()?;
        if self.credentials_file.is_some() && self.profile.is_none() {
            // Fall back to the default profile: AWS_PROFILE may be intended for other files, and
            // the configured credentials file may have no profiles.
            if files.first().is_none_or(|file| !file.sections.contains_key(&profile.name)) {
                DEFAULT.clone_into(&mut profile.name);
            }
        }
        let set = |names: &[&str]| {
            names.iter().find_map(|name| Some((variable(name)?, (*name).to_owned())))
        };
        let written = |names: &[&str]| in_files(&files, &profile.name, names);
        let ignores = set(&["AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"])
            .or_else(|| written(&["ignore_configured_endpoint_urls"]))
            .is_some_and(|(text, _)| text.eq_ignore_ascii_case("true"));
        let services = written(&["services"]).map(|(name, _)| format!("services {name}"));
        let url = set(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])
            .or_else(|| in_files(&files, &services?, &["s3.endpoint_url"]))
            .or_else(|| written(&["s3.endpoint_url", "endpoint_url_s3", "endpoint_url"]));
        let url = parsed(url.filter(|_| self.endpoint.is_none() && !ignores), endpoint)?;
        let endpoint = self.endpoint.or(url);
        let name = set(&["AWS_REGION", "AWS_DEFAULT_REGION"])
            .or_else(|| written(&["region", "default_region"]));
        let name = parsed(name.filter(|_| self.region.is_none()), region)?;
        let region = self.region.or(name).unwrap_or_else(|| "us-east-1".to_owned());
        let style = written(&["s3.addressing_style"]).and_then(|(text, _)| match text.as_str() {
            "path" => Some(AddressingStyle::Path),
            "virtual" => Some(AddressingStyle::VirtualHost),
            _ => None,
        });
        let bundle = set(&["AWS_CA_BUNDLE"]).or_else(|| written(&["ca_bundle"]));
        let bundle = bundle.filter(|_| endpoint.as_ref().is_none_or(|url| url.scheme() == "https"));
        let ca = self.ca.or(bundle.map(|(path, _)| expanded(&path, &variable)));
        let is_chosen = self.credentials_file.is_some() || self.profile.is_some();
        let credentials = if is_chosen {
            Credentials::of_profile(profile)
        } else if let Some(source) = self.role_source {
            Credentials::of_role(source, &region, &variable)
        } else {
            let fixed = Credentials::in_variables(variables).transpose();
            fixed.unwrap_or_else(|| Credentials::of_profile(profile))
        };
        let credentials =
            credentials.map_err(|why| format!("access to S3 needs credentials: {why}"))?;
        let (style, encryption) = (self.style.or(style), self.encryption);
        Ok(Settings { endpoint, region, style, ca, credentials, encryption })
    }

    fn profile(&self, variable: EnvLookup<'_>) -> Profile {
        let name = self.profile.clone();
        let name =
            name.or_else(|| ["AWS_PROFILE", "AWS_DEFAULT_PROFILE"].into_iter().find_map(variable));
        let usual = |name: &str, file: &str| {
            let in_home = || Some(Path::new(&variable("HOME")?).join(".aws").join(file));
            let path = variable(name).map(|path| expanded(&path, variable)).or_else(in_home);
            path.map(|path| (path, FileOrigin::Usual))
        };
        let config = usual("AWS_CONFIG_FILE", "config");
        let files = match &self.credentials_file {
            // With an explicit credentials file, read the AWS config file only if Quorate's profile
            // setting or AWS_CONFIG_FILE is set, so that a node's settings work for any user.
            Some(file) => {
                let is_meant = self.profile.is_some() || variable("AWS_CONFIG_FILE").is_some();
                [Some((file.clone(), FileOrigin::Setting)), config.filter(|_| is_meant)]
            }
            None => [usual("AWS_SHARED_CREDENTIALS_FILE", "credentials"), config],
        };
        let name = name.unwrap_or_else(|| DEFAULT.to_owned());
        Profile::new(name, files.into_iter().flatten().collect())
    }
}

pub(super) fn expanded(path: &str, variable: EnvLookup<'_>) -> PathBuf {
    let in_home = path.strip_prefix("~/").zip(variable("HOME"));
    in_home.map_or_else(|| path.into(), |(rest, home)| Path::new(&home).join(rest))
}
