//! Parses the users in an ACL file or a `redis.conf`. Error messages never quote a line, because it
//! could contain a password.

use std::io::Read as _;
use std::path::Path;

use quorate_api::acl::DEFAULT_USER;
use quorate_client::halt::Outcome;
use quorate_client::shown;
use quorate_rdb::QuotedName;

use super::RulesByUser;
use crate::commands::is;
use crate::files::failed;

const BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The settings of a `redis.conf` that affect its users.
const USER_SETTINGS: [&str; 5] =
    ["user", "aclfile", "include", "requirepass", "acl-pubsub-default"];
const NO_USERS: &str = "no users found: --users requires an ACL file, a redis.conf or a running \
                        server. To import keys from a file, omit --users";

/// The kind of a user file, which only its name reveals. Skipping unknown lines in an ACL file
/// would lose a user with a typo, and only a `redis.conf` supports quotes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Acl,
    Conf,
}

pub(super) fn read(path: &Path, notes: &mut Vec<String>) -> Outcome<RulesByUser> {
    if path.is_dir() {
        return Err(failed(path, NO_USERS));
    }
    let mut bytes = Vec::new();
    let read =
        std::fs::File::open(path).and_then(|it| it.take(BYTES_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|error| failed(path, error))?;
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let kind = if name.contains(".conf") { Kind::Conf } else { Kind::Acl };
    parse(&bytes, kind, notes).map_err(|why| failed(path, why))
}

/// Returns the rules of each user in the contents of an ACL file, which may be empty.
///
/// # Errors
/// The contents are not an ACL file. The text contains no password.
pub fn acl_file_users(bytes: &[u8]) -> Result<RulesByUser, String> {
    parse_any(bytes, Kind::Acl, &mut Vec::new())
}

fn parse(bytes: &[u8], kind: Kind, notes: &mut Vec<String>) -> Result<RulesByUser, String> {
    if [&b"REDIS0"[..], b"VALKEY0", b"*"].iter().any(|head| bytes.starts_with(head)) {
        return Err(NO_USERS.to_owned());
    }
    let users = parse_any(bytes, kind, notes)?;
    if users.is_empty() { Err(NO_USERS.to_owned()) } else { Ok(users) }
}

/// Like [`parse`], but accepts a file without users.
fn parse_any(bytes: &[u8], kind: Kind, notes: &mut Vec<String>) -> Result<RulesByUser, String> {
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    if bytes.contains(&0) {
        return Err("the file is not UTF-8 text; if it is UTF-16, save it as UTF-8".to_owned());
    } else if bytes.len() as u64 > BYTES_MAX {
        return Err("the file is too large to be an ACL file or a redis.conf".to_owned());
    }
    let (mut users, mut password, mut has_channels) = (RulesByUser::new(), None, false);
    let end = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    let lines = bytes.split(|byte| *byte == end).map(<[u8]>::trim_ascii).zip(1..);
    for (line, number) in lines.filter(|(line, _)| !matches!(line, [] | [b'#', ..])) {
        let wrong = |why: &str| format!("line {number}: {why}");
        let words = match kind {
            Kind::Conf => {
                quorate_resp::words_of(line).ok_or_else(|| wrong("a quote is not closed"))?
            }
            Kind::Acl => {
                let words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
                words.map(Vec::from).collect()
            }
        };
        if has_false_separator(&words) {
            return Err(wrong(
                "the line contains a no-break space or another invisible character, which does \
                 not separate words. Retype the line with plain spaces",
            ));
        }
        match words.as_slice() {
            [first, name, rules @ ..] if is(first, "user") => {
                let earlier = users.insert(name.clone(), rules.to_vec());
                if earlier.is_some() {
                    return Err(wrong(&format!("the user {} is defined twice", QuotedName(name))));
                }
            }
            [first, ..] if kind == Kind::Acl || is(first, "user") => {
                return Err(wrong(
                    "expected `user NAME RULES`. If the file also contains other settings, its \
                     name must contain .conf",
                ));
            }
            [first, file] if is(first, "aclfile") && !file.is_empty() => {
                let file = shown::plain(file);
                return Err(wrong(&format!("users are defined in {file}: import that file")));
            }
            [first, file] if is(first, "include") => {
                notes.push(format!(
                    "users in the included file {} are not read",
                    shown::plain(file)
                ));
            }
            [first, word] if is(first, "requirepass") => password = Some(word.clone()),
            [first, word] if is(first, "acl-pubsub-default") => {
                has_channels = is(word, "allchannels");
            }
            _ => {}
        }
    }
    if has_channels {
        users.values_mut().for_each(|words| *words = with_all_channels(words));
    }
    if let Some(password) = password.filter(|it| !it.is_empty()) {
        let rules = [&b"on"[..], &[b">", password.as_slice()].concat(), b"~*", b"&*", b"+@all"]
            .map(Vec::from);
        users.entry(DEFAULT_USER.to_vec()).or_insert_with(|| rules.into());
    }
    Ok(users)
}

/// True if a line that affects users has a character that only looks like a space, as text from a
/// web page often does. Passwords and patterns may contain any character, as in Redis.
fn has_false_separator(words: &[Vec<u8>]) -> bool {
    let [first, rest @ ..] = words else { return false };
    let mut visible = words.iter().flat_map(|word| word.split(|byte| !byte.is_ascii()));
    let setting = visible.find(|part| !part.is_empty()).unwrap_or_default();
    if !first.is_ascii() {
        return USER_SETTINGS.iter().any(|name| is(setting, name));
    }
    let has_unicode_space = |word: &Vec<u8>| {
        let is_free_text = word.first().is_some_and(|byte| b"><~%&(".contains(byte));
        let text = String::from_utf8_lossy(word);
        !is_free_text && text.chars().any(|it| it.is_whitespace() && !it.is_ascii())
    };
    (is(setting, "user") || is(setting, "acl-pubsub-default")) && rest.iter().any(has_unicode_space)
}

/// Inserts `allchannels` at the start of each rule set, to reproduce `acl-pubsub-default`.
fn with_all_channels(words: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut all = vec![b"allchannels".to_vec()];
    for word in words {
        match word.strip_prefix(b"(") {
            Some(rest) => all.push([b"(allchannels ", rest].concat()),
            None if is(word, "reset") => all.extend([word.clone(), b"allchannels".to_vec()]),
            None => all.push(word.clone()),
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str, kind: Kind) -> String {
        let line = |(name, rules): (Vec<u8>, Vec<Vec<u8>>)| {
            String::from_utf8([name, rules.join(&b'|')].join(&b':')).unwrap()
        };
        parse(text.as_bytes(), kind, &mut Vec::new())
            .map_or_else(|why| why, |users| Vec::from_iter(users.into_iter().map(line)).join(" "))
    }

    #[test]
    fn an_acl_file_may_have_a_bom_any_line_ending_and_a_quote_in_a_password() {
        for text in [
            "user a on >p\"w\nuser b off\n",
            "\u{feff}# users\r\n\r\n  USER\ta  on >p\"w \r\nuser b off",
            "user a on >p\"w\ruser b off\r",
        ] {
            assert_eq!(parsed(text, Kind::Acl), "a:on|>p\"w b:off");
        }
    }

    #[test]
    fn redis_conf_parsing_handles_quotes_requirepass_and_acl_pubsub_default() {
        let text =
            "port 1\nuser a on \">p w\" (+get)\nacl-pubsub-default allchannels\nrequirepass x";
        let expected = "a:allchannels|on|>p w|(allchannels +get) default:on|>x|~*|&*|+@all";
        assert_eq!(parsed(text, Kind::Conf), expected);
        assert_eq!(parsed("port\u{a0}1\nuser é >p\u{a0}w", Kind::Conf), "é:>p\u{a0}w");
    }

    #[test]
    fn a_malformed_user_file_is_refused_without_revealing_a_password() {
        for (text, kind, why) in [
            ("user a on\nusr b >secret", Kind::Acl, "line 2: expected `user NAME RULES`"),
            ("user a on\nuser a >secret", Kind::Acl, "twice"),
            ("user a \">secret", Kind::Conf, "quote"),
            ("aclfile /etc/users.acl", Kind::Conf, "/etc/users.acl: import that file"),
            ("u\0s\0e\0r\0", Kind::Acl, "UTF-16"),
            ("REDIS0011\0", Kind::Acl, "no users"),
            (
                "user a on\nuser\u{a0}b\u{a0}>secret",
                Kind::Conf,
                "line 2: the line contains a no-break",
            ),
            ("user a on\n\u{a0} user b >secret", Kind::Conf, "no-break"),
            ("user a on\n\u{feff}user b >secret", Kind::Conf, "invisible"),
            ("user a on\nrequirepass\u{202f}secret", Kind::Conf, "no-break"),
            ("user a\u{a0}on\u{a0}>secret", Kind::Acl, "no-break"),
            ("port 1", Kind::Conf, "no users"),
        ] {
            let said = parsed(text, kind);
            assert!(said.contains(why) && !said.contains("secret"), "{text}: {said}");
        }
    }
}
