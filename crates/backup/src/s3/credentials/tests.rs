//! Tests how AWS configuration files and environment variables are resolved. The tests use a
//! temporary home directory, and contact no server.

use std::fs;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use tempfile::TempDir;

use super::*;
use crate::s3::{AddressingStyle, Options, Settings};

const KEYS: &str = "aws_access_key_id = K\naws_secret_access_key = s/+=\n";
const IN_VARIABLES: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "V"), ("AWS_SECRET_ACCESS_KEY", "\"v\"\r")];

struct TempHome(TempDir);

impl TempHome {
    fn with(credentials: &str, config: &str) -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        fs::create_dir(home.0.path().join(".aws")).unwrap();
        home.write(".aws/credentials", credentials);
        home.write(".aws/config", config);
        home
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
        fs::write(self.0.path().join(name), bytes).unwrap();
        self.0.path().join(name)
    }

    fn settings(&self, options: Options, variables: &[(&str, &str)]) -> Result<Settings, String> {
        let variables = [variables, &[("HOME", self.0.path().to_str().unwrap())]].concat();
        options.complete(&|name| Some(variables.iter().find(|it| it.0 == name)?.1.to_owned()))
    }

    fn key(&self, options: Options, variables: &[(&str, &str)]) -> Result<String, String> {
        Ok(self.settings(options, variables)?.credentials.keys()?.key().to_owned())
    }

    fn file(&self, bytes: impl AsRef<[u8]>) -> Options {
        Options { credentials_file: Some(self.write("named", bytes)), ..Options::default() }
    }
}

fn profile(name: &str) -> Options {
    Options { profile: Some(name.to_owned()), ..Options::default() }
}

#[test]
fn every_credentials_format_yields_the_same_keys_in_every_encoding() {
    let each = |line: &str| {
        let values =
            [("ACCESS_KEY_ID", "K"), ("SECRET_ACCESS_KEY", "s/+="), ("SESSION_TOKEN", "t=")];
        String::from_iter(values.map(|(name, it)| line.replace('@', name).replace('%', it) + "\n"))
    };
    let json = r#""AccessKeyId": "K", "SecretAccessKey": "s\/+=", "SessionToken": "t=""#;
    let forms = [
        format!(
            "# a\n[a]\naws_session_token=no\n[ default ] ; b\n{KEYS}AWS_Session_Token: t=\n[b]"
        ),
        format!("[profile default]\ns3 =\n  a = b\n{KEYS}aws_security_token = t= # until noon\n"),
        format!("[default]\n{}", each("\taws_@ = '%'  ; mine")),
        each("AWS_@=old") + &each("AWS_@=%"),
        each("export AWS_@=%"),
        each("export AWS_@=\"%\";"),
        each("$Env:AWS_@=\"%\""),
        each("$env:AWS_@ = \"%\""),
        each("SET AWS_@=%"),
        each("set \"AWS_@=%\""),
        each("set -gx AWS_@ \"%\""),
        format!("{{\n  \"Version\": 1, {json}\n}}\n"),
        format!(r#"{{"Credentials": {{{json}}}, "AssumedRoleUser": {{"Arn": "a"}}}}"#),
        r#"{"roleCredentials":{"accessKeyId":"K","secretAccessKey":"s/+=","sessionToken":"t="}}"#
            .to_owned(),
        "ASSUMEDROLEUSER\ta\tb\nCREDENTIALS\tK\t2030-01-01T00:00:00+00:00\ts/+=\tt=\n".to_owned(),
        "Credentials:\n  AccessKeyId: K\n  SecretAccessKey: s/+=\n  SessionToken: t=\n".to_owned(),
        "User name,Access key ID,Secret access key,Session token\nme,K,\"s/+=\",t=\n".to_owned(),
    ];
    let home = TempHome::with("", "");
    for text in forms {
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let wide = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [text.as_bytes(), windows.as_bytes(), &wide] {
            let keys = home.settings(home.file(bytes), &[]).expect(&text).credentials.keys();
            assert!(keys == Ok(Keys::new_with_token("K", "s/+=", "t=")), "{text}");
        }
    }
}

#[test]
fn a_secret_access_key_with_quotes_or_special_characters_is_read_unchanged() {
    let home = TempHome::with("", "");
    for secret in ["Xy7$kq9'", "my pass #1", "\"ab\"cdefgh"] {
        let keys = |options, variables: &[(&str, &str)]| {
            home.settings(options, variables).unwrap().credentials.keys()
                == Ok(Keys::new("K", secret))
        };
        let variables = [("AWS_ACCESS_KEY_ID", "K"), ("AWS_SECRET_ACCESS_KEY", secret)];
        assert!(keys(Options::default(), &variables), "{secret}");
        let json = format!(r#"{{"AccessKeyId": "K", "SecretAccessKey": {secret:?}}}"#);
        assert!(keys(home.file(json), &[]), "{secret}");
        assert!(secret.contains('#') || keys(home.file(KEYS.replace("s/+=", secret)), &[]));
    }
}

#[test]
fn settings_override_variables_and_variables_override_profiles() {
    let with_key = |section: &str, key| format!("[{section}]\n{}", KEYS.replace('K', key));
    let home = TempHome::with(
        &(with_key("default", "D") + &with_key("a", "A")),
        &(with_key("profile a", "no") + &with_key("profile 'b c'", "B") + "aws_session_token=t"),
    );
    let none = Options::default;
    let (of_a, both) =
        ([("AWS_PROFILE", "a")], [&IN_VARIABLES[..], &[("AWS_PROFILE", "a")]].concat());
    home.write("other", with_key("default", "O"));
    assert_eq!(home.key(none(), &[("AWS_PROFILE", ""), ("AWS_ACCESS_KEY_ID", "")]).unwrap(), "D");
    assert_eq!(home.key(none(), &of_a).unwrap(), "A");
    assert_eq!(home.key(none(), &[("AWS_SHARED_CREDENTIALS_FILE", "~/other")]).unwrap(), "O");
    assert!(home.settings(none(), &both).unwrap().credentials.keys() == Ok(Keys::new("V", "v")));
    assert_eq!(home.key(profile("b c"), &both).unwrap(), "B");
    assert_eq!(home.key(home.file(KEYS), &both).unwrap(), "K");
    assert_eq!(home.key(home.file(KEYS.to_owned() + &with_key("a", "N")), &both).unwrap(), "N");
}

#[test]
fn an_aws_profile_supplies_the_region_endpoint_and_addressing_style_for_s3_only() {
    let config = "[default]\nregion = r\nendpoint_url = http://localhost:1\nca_bundle = /no\n\
                  [profile a]\nservices = mine\nendpoint_url = http://localhost:2\n\
                  s3 =\n  addressing_style = virtual\n  region = no\nregion = after\n\
                  [services mine]\ns3 =\n\tendpoint_url = http://localhost:3\n\
                  sqs =\n\tendpoint_url = http://localhost:4\n";
    let home = TempHome::with(&format!("[default]\n{KEYS}[a]\n{KEYS}"), config);
    let found = |options, variables: &[(&str, &str)]| {
        let Settings { endpoint, region, style, ca, .. } =
            home.settings(options, variables).unwrap();
        assert_eq!(ca, None);
        (endpoint.and_then(|url| url.port()), region, style)
    };
    assert_eq!(found(Options::default(), &IN_VARIABLES), (Some(1), "r".to_owned(), None));
    assert_eq!(
        found(profile("a"), &[]),
        (Some(3), "after".to_owned(), Some(AddressingStyle::VirtualHost))
    );
    let stronger = [("AWS_DEFAULT_REGION", "v"), ("AWS_ENDPOINT_URL", "http://localhost:5")];
    assert_eq!(found(Options::default(), &stronger), (Some(5), "v".to_owned(), None));
    assert_eq!(found(home.file(KEYS), &[]), (None, "us-east-1".to_owned(), None));
}

#[test]
fn unusable_settings_are_rejected_with_advice_and_without_secrets() {
    let config = "[profile sso]\nsso_session = s\n\
                  [profile role]\nrole_arn = a\nsource_profile = role\n\
                  [profile url]\nendpoint_url = http://me:s/+=@localhost";
    let home = TempHome::with(&format!("[role]\n{KEYS}"), config);
    let refused = |options, variables: &[(&str, &str)], advice: &str| {
        let text = home.key(options, variables).unwrap_err();
        assert!(text.contains(advice) && !text.contains("s/+="), "{text}");
    };
    refused(
        profile("sso"),
        &[],
        "credential_process = env AWS_PROFILE=sso aws configure export-credentials",
    );
    refused(profile("role"), &[], "has role_arn");
    refused(profile("url"), &[], "config is invalid: it must be https://");
    refused(profile("typo"), &IN_VARIABLES, "select another profile: role, sso, url");
    refused(Options::default(), &IN_VARIABLES[..1], "no secret access key");
    refused(home.file(format!("[1_Admin]\n{KEYS}")), &[], "select another profile: 1_Admin");
    refused(home.file("s/+="), &[], "the format of ~/.aws/credentials");
    refused(home.file("{\"SecretAccessKey\": \"s/+=\""), &[], "invalid JSON");
    refused(home.file("export AWS_ACCESS_KEY_ID=K AWS_SECRET_ACCESS_KEY=s/+="), &[], "whitespace");
    refused(home.file("Access key ID,Secret access key\nK,s/+=\nL,s/+="), &[], "one data row");
    let text = TempHome::with("", "").key(Options::default(), &[]).unwrap_err();
    assert!(text.contains("or AWS_ACCESS_KEY_ID"), "{text}");
}

#[test]
fn a_credentials_file_is_reread_on_each_use_but_a_pipe_is_read_only_once() {
    let home = TempHome::with(&format!("[default]\n{KEYS}"), "");
    let credentials = home.settings(Options::default(), &[]).unwrap().credentials;
    home.write(".aws/credentials", format!("[default]\n{KEYS}aws_session_token = t"));
    assert!(credentials.keys() == Ok(Keys::new_with_token("K", "s/+=", "t")));

    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(KEYS.as_bytes()).unwrap();
    drop(writer);
    let credentials_file = Some(format!("/dev/fd/{}", reader.as_raw_fd()).into());
    assert_eq!(home.key(Options { credentials_file, ..Options::default() }, &[]).unwrap(), "K");
}

#[test]
fn credential_process_runs_again_when_its_keys_expire_or_are_refused() {
    let home = TempHome::with("", "");
    let print = |key: &str, year: u32| {
        let keys = format!(r#""AccessKeyId": "{key}", "SecretAccessKey": "s""#);
        home.write(
            "a b",
            format!(r#"{{"Version": 1, {keys}, "Expiration": "{year}-01-01T00:00:00Z"}}"#),
        )
    };
    let config = format!("[default]\ncredential_process = cat \"{}\"", print("A", 2000).display());
    home.write(".aws/config", config);
    let credentials = home.settings(Options::default(), &[]).unwrap().credentials;
    let key = || credentials.keys().unwrap().key().to_owned();
    assert_eq!(key(), "A");
    print("B", 9000);
    assert_eq!(key(), "B");
    print("C", 9000);
    assert_eq!(key(), "B");
    credentials.forget();
    assert_eq!(key(), "C");

    for (command, why) in [
        ("false s/+=", "has failed"),
        ("/no/such s/+=", "can't be started"),
        ("echo s/+=", "prints no AccessKeyId"),
        (r#"echo '{"Version": 2}'"#, "unsupported Version"),
        ("echo 's/+=", "not closed"),
    ] {
        home.write(".aws/config", format!("[default]\ncredential_process = {command}"));
        let credentials = home.settings(Options::default(), &[]).unwrap().credentials;
        let text = credentials.keys().unwrap_err();
        assert!(text.contains(why) && !text.contains("s/+="), "{text}");
    }
    let hung = process::run("sleep 1000", Duration::from_millis(20));
    assert!(hung.is_err_and(|why| why.contains("timed out")));
    let words = process::words(r#" a\ b  '' "c \"d\e"'f\' $g"#).unwrap();
    assert_eq!(words, ["a b", "", r#"c "d\ef\"#, "$g"]);
}
