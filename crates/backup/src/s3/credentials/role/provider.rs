//! Configures the three credential providers of AWS from the environment, and implements their
//! protocols. A failing provider never falls back to the next, which would be another identity.

use std::fs::File;
use std::io::{self, Read as _};

use hyper::StatusCode;
use rusty_s3::Method;
use url::{Url, form_urlencoded};

use super::RoleSource;
use super::http::{HttpClient, describe, is_loopback};
use crate::s3::EnvLookup;
use crate::s3::credentials::cache::IssuedCredentials;
use crate::s3::exchange::{Request, Response};
use crate::s3::profile::{self, DEFAULT, Section};
use crate::s3::settings::{amazon_domain, endpoint, region};

const WEB_TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";

const ECS_HOST: &str = "169.254.170.2";
/// The agents of ECS and EKS Pod Identity, which may receive a token without TLS.
const AGENT_HOSTS: [&str; 3] = [ECS_HOST, "169.254.170.23", "[fd00:ec2::23]"];
const INSTANCE_IPV4: &str = "http://169.254.169.254";
const INSTANCE_IPV6: &str = "http://[fd00:ec2::254]";

/// Each renewal starts a new metadata session, so a session only has to outlast three requests.
const SESSION_SECONDS: &str = "300";
const TOKEN_BYTES_MAX: u64 = 64 << 10;

pub(super) enum Provider {
    WebIdentity { url: Url, token_file: String, role_arn: String, session_name: String },
    Container { url: Url, token_file: Option<String>, token: Option<String> },
    Instance { url: Url },
}

impl Provider {
    pub(super) fn new(
        source: RoleSource,
        bucket_region: &str,
        variable: EnvLookup<'_>,
    ) -> Result<Self, String> {
        let has = |name: &str| variable(name).is_some();
        match source {
            RoleSource::WebIdentity => Self::web_identity(bucket_region, variable),
            RoleSource::Container => Self::container(variable),
            RoleSource::Auto if has(WEB_TOKEN_FILE) => Self::web_identity(bucket_region, variable),
            RoleSource::Auto if has(RELATIVE_URI) || has(FULL_URI) => Self::container(variable),
            RoleSource::Auto | RoleSource::Instance => Self::instance(variable),
        }
    }

    fn web_identity(bucket_region: &str, variable: EnvLookup<'_>) -> Result<Self, String> {
        let Some((token_file, role_arn)) = variable(WEB_TOKEN_FILE).zip(variable("AWS_ROLE_ARN"))
        else {
            return Err(format!(
                "a web identity requires {WEB_TOKEN_FILE} and AWS_ROLE_ARN; on EKS, annotate the \
                 service account with eks.amazonaws.com/role-arn, and recreate the pod"
            ));
        };
        // A private network reaches only the STS endpoint of its own region.
        let own = ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().find_map(variable);
        let name = region(own.as_deref().unwrap_or(bucket_region))
            .map_err(|advice| format!("AWS_REGION or AWS_DEFAULT_REGION is invalid: {advice}"))?;
        let regional = format!("https://sts.{name}.{}", amazon_domain(&name));
        let url = configured_url("AWS_ENDPOINT_URL_STS", &regional, variable)?;
        let session_name =
            variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "quorate".to_owned());
        Ok(Self::WebIdentity { url, token_file, role_arn, session_name })
    }

    fn container(variable: EnvLookup<'_>) -> Result<Self, String> {
        let text = match (variable(RELATIVE_URI), variable(FULL_URI)) {
            (Some(path), _) if path.starts_with('/') => format!("http://{ECS_HOST}{path}"),
            (Some(_), _) => return Err(format!("{RELATIVE_URI} must start with a slash")),
            (None, Some(text)) => text,
            (None, None) => {
                return Err(format!(
                    "neither {RELATIVE_URI} nor {FULL_URI} is set; configure an ECS task role or \
                     an EKS Pod Identity association, and recreate the task or pod"
                ));
            }
        };
        let url = Url::parse(&text).ok().filter(may_receive_token).ok_or_else(|| {
            format!(
                "{FULL_URI} must be a URL without credentials that uses https://, a loopback \
                 address, or the address of the ECS or EKS agent"
            )
        })?;
        let token_file = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        let token = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN");
        Ok(Self::Container { url, token_file, token })
    }

    fn instance(variable: EnvLookup<'_>) -> Result<Self, String> {
        let lowercase = |name: &str| variable(name).map(|text| text.to_ascii_lowercase());
        if lowercase("AWS_EC2_METADATA_DISABLED").as_deref() == Some("true") {
            return Err("to use the instance's role, unset AWS_EC2_METADATA_DISABLED".to_owned());
        }
        let mode = "AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE";
        let default = match lowercase(mode).as_deref() {
            None | Some("ipv4") => INSTANCE_IPV4,
            Some("ipv6") => INSTANCE_IPV6,
            Some(_) => return Err(format!("{mode} must be IPv4 or IPv6")),
        };
        let url = configured_url("AWS_EC2_METADATA_SERVICE_ENDPOINT", default, variable)?;
        Ok(Self::Instance { url })
    }

    /// Returns the provider's name for error messages, and its URL.
    pub(super) fn server(&self) -> (&'static str, &Url) {
        match self {
            Self::WebIdentity { url, .. } => ("STS", url),
            Self::Container { url, .. } => ("the container agent", url),
            Self::Instance { url } => ("the EC2 metadata service", url),
        }
    }

    pub(super) fn fetch(&self, http: &HttpClient) -> Result<IssuedCredentials, String> {
        match self {
            Self::WebIdentity { url, token_file, role_arn, session_name } => {
                let token = read_token(token_file)?;
                let form = form_urlencoded::Serializer::new(String::new())
                    .append_pair("Action", "AssumeRoleWithWebIdentity")
                    .append_pair("Version", "2011-06-15")
                    .append_pair("RoleArn", role_arn)
                    .append_pair("RoleSessionName", session_name)
                    .append_pair("WebIdentityToken", &token)
                    .finish();
                let mut post =
                    request(Method::Post, "content-type", "application/x-www-form-urlencoded");
                post.body = form.into();
                let answer = http.send(url.clone(), &post).map_err(|why| {
                    format!("{why}; check the route to STS, or set AWS_ENDPOINT_URL_STS")
                })?;
                issued(&answer, &token, "check the role's trust policy and the OIDC provider")
            }
            Self::Container { url, token_file, token } => {
                let token = match token_file {
                    Some(path) => read_token(path)?,
                    None => token.clone().unwrap_or_default(),
                };
                let answer = http.send(url.clone(), &request(Method::Get, "authorization", &token));
                let answer = answer.map_err(|why| format!("{why}; check that the agent runs"))?;
                issued(&answer, &token, "check the task role or the Pod Identity association")
            }
            Self::Instance { url } => fetch_from_instance(url, http),
        }
    }
}

fn configured_url(name: &str, default: &str, variable: EnvLookup<'_>) -> Result<Url, String> {
    endpoint(variable(name).as_deref().unwrap_or(default))
        .map_err(|advice| format!("{name} is invalid: {advice}"))
}

fn may_receive_token(url: &Url) -> bool {
    let is_local = is_loopback(url) || url.host_str().is_some_and(|it| AGENT_HOSTS.contains(&it));
    let is_private = url.scheme() == "https" || (url.scheme() == "http" && is_local);
    is_private && url.username().is_empty() && url.password().is_none()
}

/// Kubernetes rotates tokens, so the file is read again for each renewal.
fn read_token(path: &str) -> Result<String, String> {
    let text = File::open(path).and_then(|file| io::read_to_string(file.take(TOKEN_BYTES_MAX + 1)));
    let text = text.map_err(|error| {
        format!("can't read the token file {path}: {error}; check the pod's volumes and fsGroup")
    })?;
    let token = text.trim();
    if token.is_empty() || token.contains(char::is_control) || text.len() as u64 > TOKEN_BYTES_MAX {
        return Err(format!("the token file {path} must contain one token on one line"));
    }
    Ok(token.to_owned())
}

/// Builds a request with one header, which is omitted if `value` is empty.
fn request(method: Method, header: &'static str, value: &str) -> Request {
    let mut request = Request::new("fetch", method, String::new());
    if !value.is_empty() {
        request.headers.push((header, value.to_owned()));
    }
    request
}

fn fetch_from_instance(base: &Url, http: &HttpClient) -> Result<IssuedCredentials, String> {
    let send = |path: &str, request: &Request| {
        let mut url = base.clone();
        url.set_path(&format!("{}/latest/{path}", base.path().trim_end_matches('/')));
        http.send(url, request)
    };
    let put = request(Method::Put, "x-aws-ec2-metadata-token-ttl-seconds", SESSION_SECONDS);
    // With a hop limit of 1, a container can connect, but never receives this response.
    let answer = send("api/token", &put).map_err(|why| {
        format!(
            "{why}; check that this is an EC2 instance. A container also needs the metadata \
             option HttpPutResponseHopLimit to be at least 2"
        )
    })?;
    let token = first_line(&answer)
        .ok_or_else(|| failure(&answer, "", "enable IMDSv2 in the instance's metadata options"))?;
    let get = request(Method::Get, "x-aws-ec2-metadata-token", &token);
    // The instance profile can be replaced at any time, so the role's name is not cached.
    let roles = "meta-data/iam/security-credentials/";
    let answer = send(roles, &get)?;
    let role = first_line(&answer)
        .ok_or_else(|| failure(&answer, &token, "attach an IAM role to the instance"))?;
    issued(&send(&format!("{roles}{role}"), &get)?, &token, "check the role's trust policy")
}

/// Returns the first line of a successful response, unless the line is empty.
fn first_line(answer: &Response) -> Option<String> {
    let line = std::str::from_utf8(&answer.body).ok()?.lines().next()?.trim();
    (answer.status.is_success() && !line.is_empty()).then(|| line.to_owned())
}

/// Returns the fields of the credentials in an XML or JSON response.
fn fields(answer: &Response) -> Option<Section> {
    let Some(xml) = answer.xml() else {
        return profile::read(&*answer.body).ok()?.remove(DEFAULT);
    };
    let mut section = Section::exact();
    let credentials = xml.descendants().find(|node| node.has_tag_name("Credentials"))?;
    for field in credentials.children().filter(roxmltree::Node::is_element) {
        section.put(field.tag_name().name(), field.text().unwrap_or_default());
    }
    Some(section)
}

/// Parses a response with credentials. EC2 also reports some errors with the status 200.
fn issued(answer: &Response, token: &str, advice: &str) -> Result<IssuedCredentials, String> {
    if !answer.status.is_success() {
        return Err(failure(answer, token, advice));
    }
    match IssuedCredentials::of(&fields(answer).unwrap_or_default()) {
        Ok(Some(issued)) => Ok(issued),
        Ok(None) => Err(format!("unexpected response with {}", failure(answer, token, advice))),
        Err(why) => Err(format!("the response {why}")),
    }
}

/// Describes an error response. `advice` applies unless the provider itself is at fault.
fn failure(answer: &Response, token: &str, advice: &str) -> String {
    let is_busy = answer.status.is_server_error() || answer.status == StatusCode::TOO_MANY_REQUESTS;
    format!("{}; {}", describe(answer, token), if is_busy { "try again later" } else { advice })
}
