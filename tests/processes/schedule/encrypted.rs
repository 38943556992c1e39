//! Tests encrypted backups, including the stored format, which encryption keys can open a backup,
//! and key rotation.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use super::archive::{self, archived};
use super::s3::{PREFIX, Server};
use super::{
    contents, fails_with, fill, names, next_backup, only_has, only_lists, restored, shown,
};
use crate::backup::{quorate as binary, quorate_with};
use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::import::servers::text;
use crate::{http, quorate, tool};

const KEY: &str = "--backup-key-file";

/// Generates a key file, and returns its path and the key's ID.
pub(super) fn keygen(dir: &Path, name: &str) -> (String, String) {
    let file = text(&dir.join(name));
    quorate::done(&["backup", "keygen", &file]);
    let id = fs::read_to_string(&file).unwrap().split(' ').nth(3).unwrap().to_owned();
    (file, id)
}

fn is_encrypted(file: &Path) -> bool {
    fs::read(file).unwrap().starts_with(b"age-encryption.org/v1\n")
}

#[test]
fn verify_and_restore_reject_a_wrong_key_and_damaged_or_unencrypted_backups() {
    let cluster = Cluster::of(1);
    let (dir, addr) = (cluster.dir(), cluster.addr(0));
    let [(key, id), (other, other_id)] = ["key", "other"].map(|name| keygen(dir, name));
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(quorate::refused(&["backup", "keygen", &key]).contains("already exists"));
    fill(&cluster, 0, 2);
    let [file, plain, data] = ["file", "plain", "data"].map(|name| text(&dir.join(name)));
    let created = quorate::json(&["backup", "create", &file, "--addr", addr, KEY, &key]);
    let bytes = fs::read(&file).unwrap();
    assert_eq!((&created["bytes"], &created["key_id"]), (&bytes.len().into(), &id.clone().into()));
    assert_eq!(quorate::json(&["backup", "verify", &file, KEY, &key])["bytes"], bytes.len());
    for engine in ENGINES {
        assert!(contents(&restored(&[&file, KEY, &key], engine), 0) == contents(&cluster, 0));
    }
    let piped = binary(&["backup", "create", "-", "--addr", addr, KEY, &key]).out;
    assert_eq!(quorate_with(&["backup", "verify", "-", KEY, &key], &piped).code, Some(0));
    assert!(quorate_with(&["backup", "verify", "-"], &piped).err.contains("is encrypted"));

    quorate::done(&["backup", "create", &plain, "--addr", addr]);
    let [changed, cut] = ["changed", "cut"].map(|name| text(&dir.join(name)));
    let (start, end) = bytes.split_at(bytes.len() - 100);
    fs::write(&changed, [start, &[!end[0]], &end[1..]].concat()).unwrap();
    fs::write(&cut, start).unwrap();
    for (source, why) in [
        (&[&*file][..], format!("encrypted with the key {id}; set backup-key-file")),
        (
            &[&file, KEY, &other],
            format!("the key {id}, and the backup-key-file has only {other_id}"),
        ),
        (&[&plain, KEY, &key], "the file is not encrypted".to_owned()),
        (&[&changed, KEY, &key], "is damaged".to_owned()),
        (&[&cut, KEY, &key], "is damaged".to_owned()),
    ] {
        for command in [&["verify"][..], &["restore", "--data-dir", &data, "--id", "n1"]] {
            let said = quorate::refused(&[&["backup"], command, source].concat());
            assert!(said.contains(&why) && said.contains(source[0]), "{said}");
        }
        assert!(!Path::new(&data).exists());
    }
    quorate::done(&["backup", "verify", &plain, KEY, &key, "--accept-unencrypted"]);
}

#[test]
fn age_can_decrypt_backups_and_generate_keys_but_files_it_encrypts_are_rejected() {
    if !tool::is_there(&["age", "--version"]) {
        return;
    }
    let cluster = Cluster::of(1);
    fill(&cluster, 0, 1);
    let run = |program: &str, words: &[&str]| {
        let ended = Command::new(program).args(words).output().unwrap();
        assert!(ended.status.success(), "{program} {words:?}: {ended:?}");
    };
    let path = |name: &str| text(&cluster.dir().join(name));
    run("age-keygen", &["-o", &path("theirs")]);
    // Append the second key to a file that has no trailing newline.
    let [first, second] = [(); 2].map(|()| quorate::done(&["backup", "keygen", "-"]));
    fs::write(path("both"), first.trim_end().to_owned() + &second).unwrap();
    for key in [keygen(cluster.dir(), "ours").0, path("theirs"), path("both")] {
        let [file, plain, again] = ["qbk", "plain", "age"].map(|end| format!("{key}.{end}"));
        quorate::done(&["backup", "create", &file, "--addr", cluster.addr(0), KEY, &key]);
        run("age", &["-d", "-i", &key, "-o", &plain, &file]);
        assert_eq!(quorate::json(&["backup", "verify", &plain])["keys"], 4);
        run("age", &["-e", "-i", &key, "-o", &again, &plain]);
        let said = quorate::refused(&["backup", "verify", &again, KEY, &key]);
        assert!(said.contains("encrypted by another program"), "{said}");
    }
}

#[test]
fn a_new_encryption_key_triggers_a_backup_and_cannot_be_read_or_set_remotely() {
    let dir = tempfile::tempdir().unwrap();
    let [(key, old_id), (new, new_id)] = ["key", "new"].map(|name| keygen(dir.path(), name));
    let (place, old) = (text(&dir.path().join("backups")), fs::read_to_string(&key).unwrap());
    let flags = ["--backup-to", &place, "--backup-every", "999999d", "--log-level", "debug"];
    let mut cluster = Cluster::with_flags(1, &flags);
    shown(&cluster, 0, "a plain backup", |it| it["last"].is_object());
    let newest_with = |cluster: &Cluster, id: &str| {
        let has_it = |it: &serde_json::Value| it["last"]["place"].to_string().contains(id);
        let last = shown(cluster, 0, "a backup with that key", has_it)["last"].take();
        let file = Path::new(&place).join(last["name"].as_str().unwrap());
        assert!(is_encrypted(&file) && last["bytes"] == fs::metadata(&file).unwrap().len());
    };
    cluster.tell(0, &["SET", "a", "1"]);
    cluster.recipe_mut(0).flags.extend([KEY.to_owned(), key.clone()]);
    cluster.restart_after_kill(0);
    newest_with(&cluster, &old_id);

    cluster.tell(0, &["SET", "b", "2"]);
    fs::write(&key, "").unwrap();
    cluster.process(0).signal(Signal::HUP);
    cluster.wait_for_log(0, "the file has no key");
    fs::write(&key, old + &fs::read_to_string(&new).unwrap()).unwrap();
    cluster.process(0).signal(Signal::HUP);
    newest_with(&cluster, &new_id);
    let counted = |flags: &[&str]| {
        let listed = quorate::json(&[&["backup", "list", &place], flags].concat());
        Vec::from_iter(listed["backups"].as_array().unwrap().iter().map(|it| it["keys"].as_u64()))
    };
    assert_eq!(counted(&[]), [Some(0), None, None]);
    assert_eq!(counted(&[KEY, &new]), [None, None, Some(2)]);
    assert_eq!(counted(&[KEY, &key, "--accept-unencrypted"]), [Some(0), Some(1), Some(2)]);
    let config = text(&dir.path().join("quorate.toml"));
    fs::write(&config, format!("backup-key-file = {key:?}")).unwrap();
    assert_eq!(counted(&["--config", &config]), [None, Some(1), Some(2)]);

    let addr = cluster.addr(0).to_owned();
    for change in [&["set", "backup-key-file", &new][..], &["reset", "backup-key-file"]] {
        let ended = quorate::run(&[&["config"], change, &["--addr", &addr]].concat());
        assert!(ended.code != Some(0), "{ended:?}");
        assert!((ended.err + &ended.out).contains("cannot be changed remotely"));
    }
    let mut told = cluster.log_text(0) + &cluster.ask::<String>(0, &["INFO", "everything"]);
    for path in ["/v1/node", "/v1/settings", "/v1/doctor", "/metrics"] {
        told += &http::get(&addr, path).unwrap().text();
    }
    assert!(told.contains(&key) && told.contains(&new_id) && !told.contains("AGE-SECRET"));

    let without =
        |recipe: &mut crate::process::NodeConfig| recipe.flags.retain(|it| it != KEY && *it != key);
    cluster.add_as(JoinMode::Join, without);
    cluster.wait_until_ready();
    let doctor = quorate::run(&["doctor", "--addr", &addr]);
    assert!(doctor.out.contains("differ in backup-key-file"), "{doctor:?}");
}

#[test]
fn a_node_or_cli_without_the_key_adds_no_unencrypted_file_to_encrypted_backups() {
    let dir = tempfile::tempdir().unwrap();
    let ((key, _), place) = (keygen(dir.path(), "key"), dir.path().join("backups"));
    let flags = ["--backup-to", &text(&place), "--backup-every", "1s", "--archive-every", "1s"];
    let mut cluster = Cluster::with_flags(1, &[&flags[..], &[KEY, &key]].concat());
    next_backup(&cluster, 0);

    cluster.recipe_mut(0).flags.retain(|it| it != KEY && *it != key);
    cluster.restart_after_kill(0);
    cluster.tell(0, &["SET", "secret", "1"]);
    shown(&cluster, 0, "the backup is refused", fails_with("this node has no key"));
    cluster.wait_for_log(0, "can't add to the archive: the backups in");
    let manual = quorate::run(&["backup", "create", &text(&place), "--addr", cluster.addr(0)]);
    assert!(manual.err.contains("pass --backup-key-file"), "{manual:?}");
    // The kill may have left a partial file.
    for name in names(&place).iter().filter(|name| !name.ends_with(".partial")) {
        let file = place.join(name);
        assert!(is_encrypted(&file) || fs::metadata(&file).unwrap().len() == 0, "{name}");
    }
}

#[test]
fn backup_create_writes_no_plain_file_beside_encrypted_backups_even_damaged_ones() {
    let (cluster, other) = (Cluster::of(1), Cluster::of(1));
    let ((key, _), dir) = (keygen(cluster.dir(), "key"), cluster.dir().join("backups"));
    let (place, named) = (text(&dir) + "/", text(&dir.join("named.qbk")));
    let create = |file| ["backup", "create", file, "--addr", cluster.addr(0), KEY, &key];
    quorate::done(&create(&place));
    let newest = quorate::json(&create(&place))["file"].take();
    for is_damaged in [false, true] {
        if is_damaged {
            fs::write(newest.as_str().unwrap(), "").unwrap();
        }
        for file in [&named, &place] {
            let plain = quorate::run(&create(file)[..5]);
            assert!(plain.err.contains("are encrypted; pass --backup-key-file"), "{plain:?}");
        }
    }
    assert_eq!(names(&dir).len(), 2);
    quorate::done(&create(&named));
    // An unencrypted backup is refused even if the encrypted backups in the location belong to
    // another cluster, because a restore changes the cluster ID.
    let plain = quorate::run(&["backup", "create", &place, "--addr", other.addr(0)]);
    assert!(plain.err.contains("are encrypted; pass --backup-key-file"), "{plain:?}");
}

#[test]
fn a_recovered_cluster_without_the_key_adds_no_plain_file_to_encrypted_backups() {
    let dir = tempfile::tempdir().unwrap();
    let (key, place) = (keygen(dir.path(), "key").0, dir.path().join("backups"));
    let flags = archive::flags(place.to_str().unwrap());
    let mut cluster = Cluster::with_flags(1, &[&flags[..], &[KEY, &key]].concat());
    shown(&cluster, 0, "a backup", |it| it["last"].is_object());
    assert!(cluster.terminate(0).success());
    let encrypted = names(&place);

    quorate::done(&["recover", "--data-dir", &text(&cluster.recipe(0).data_dir), "--yes"]);
    cluster.recipe_mut(0).flags.retain(|flag| flag != KEY && *flag != key);
    cluster.restart(0);
    cluster.tell(0, &["SET", "secret", "v"]);
    let refusal =
        format!("the backups in {} are encrypted, but this node has no key", text(&place));
    cluster.wait_for_log(0, &format!("can't add to the archive: {refusal}"));
    shown(&cluster, 0, "a refused backup", |it| it.to_string().contains(&refusal));
    assert_eq!(names(&place), encrypted);
}

#[test]
fn in_s3_backups_of_several_parts_are_encrypted_counted_removed_and_imported() {
    let Some(server) = Server::start(&[]) else { return };
    let dir = tempfile::tempdir().unwrap();
    let (endpoint, credentials) = (format!("http://{}", server.addr), server.credentials());
    let key = keygen(dir.path(), "key").0;
    let s3 = ["--s3-endpoint", &endpoint, "--s3-credentials-file", &credentials, KEY, &key];
    let mut cluster = Cluster::with_flags(1, &s3);
    fill(&cluster, 0, 9);
    // Use a name that retention treats as one of the schedule's own backups.
    let id = cluster.status(0).unwrap().text("/cluster");
    let old = format!("{PREFIX}/quorate-{id}-20240101T000000Z-1.qbk");
    quorate::done(&[&["backup", "create", &old, "--addr", cluster.addr(0)], &s3[..]].concat());
    let said = quorate::refused(&[&["backup", "verify", &old], &s3[..4]].concat());
    assert!(said.contains("is encrypted with the key"), "{said}");

    let plan = ["--backup-to", PREFIX, "--backup-every", "999999d", "--backup-keep", "1"];
    cluster.recipe_mut(0).flags.extend(plan.map(str::to_owned));
    cluster.restart_after_kill(0);
    let last = shown(&cluster, 0, "a backup", |it| it["last"].is_object())["last"].take();
    only_has(&server.objects(), 1, &[]);
    assert!(is_encrypted(&server.objects().join(last["name"].as_str().unwrap())));
    only_lists(&[&[PREFIX], &s3[..]].concat(), 36);
    let expected = contents(&cluster, 0);
    cluster.tell(0, &["FLUSHALL"]);
    let way = ["--addr", cluster.addr(0), "--spool-dir", dir.path().to_str().unwrap()];
    quorate::done(&[&["import", PREFIX, "--missing"], &way[..], &s3].concat());
    assert!(contents(&cluster, 0) == expected);
}

#[test]
fn import_reads_an_archive_across_a_key_rotation_and_rejects_an_unencrypted_file() {
    for engine in ENGINES {
        let dir = tempfile::tempdir().unwrap();
        let [(key, old_id), (new, new_id)] = ["key", "new"].map(|name| keygen(dir.path(), name));
        let place = dir.path().join("backups");
        let source = [place.to_str().unwrap(), KEY, &key];
        let mut cluster = Cluster::with_flags(
            1,
            &[&archive::flags(source[0])[..], &source[1..], engine].concat(),
        );
        archived(&cluster, 0);
        cluster.tell(0, &["MSET", "user:1", "ann", "user:2", "bob", "other", "x"]);
        archived(&cluster, 0);
        let (old_files, both) = (names(&place), [&key, &new].map(|it| fs::read(it).unwrap()));
        fs::write(&key, both.concat()).unwrap();
        cluster.process(0).signal(Signal::HUP);
        shown(&cluster, 0, "the new key", |it| it["last"]["place"].to_string().contains(&new_id));
        cluster.tell(0, &["DEL", "user:1", "other"]);
        cluster.tell(0, &["RPUSH", "user:3", "eve"]);
        cluster.tell(0, &["FLUSHALL"]);
        cluster.tell(0, &["SET", "user:2", "new"]);
        archived(&cluster, 0);
        let mut files = names(&place);
        files.retain(|name| !name.ends_with(".partial"));
        assert!(files.iter().all(|name| is_encrypted(&place.join(name))), "{files:?}");
        quorate::done(&[&["backup", "verify", "--replay"], &source[..]].concat());
        let said = quorate::refused(&["backup", "log", source[0], KEY, &new]);
        assert!(
            said.contains(&format!(".qar: the file is encrypted with the key {old_id}")),
            "{said}"
        );

        let [[flush, ..]] = &archive::log(&source, &["--command", "flushall"])[..] else {
            panic!()
        };
        let [[_, written_at, _]] = &archive::log(&source, &["--command", "mset"])[..] else {
            panic!()
        };
        let way = ["--addr", cluster.addr(0), "--spool-dir", dir.path().to_str().unwrap()];
        let import = [&["import", "--match", "user:*"], &source[..], &way].concat();
        let report = |flags: &[&str]| quorate::json(&[&import, flags].concat());
        let checked = report(&["--before", flush, "--check"]);
        assert_eq!([&checked["missing"], &checked["different"], &checked["equal"]], [1, 1, 0]);
        assert_eq!(checked["index"], flush.parse::<u64>().unwrap() - 1);
        assert_eq!(report(&["--before", flush, "--missing"])["restored"], 1);
        assert_eq!(cluster.ask::<Vec<String>>(0, &["LRANGE", "user:3", "0", "-1"]), ["eve"]);
        assert_eq!(report(&["--until", written_at, "--missing"])["restored"], 1);
        assert_eq!(cluster.ask::<Vec<String>>(0, &["MGET", "user:1", "user:2"]), ["ann", "new"]);

        let planted = old_files.iter().filter(|name| name.ends_with(".qar"));
        planted.for_each(|name| fs::write(place.join(name), "QUORBKUP").unwrap());
        let said = quorate::refused(&[&import[..], &["--until", written_at, "--merge"]].concat());
        assert!(said.contains(".qar: the file is not encrypted"), "{said}");
        assert_eq!(cluster.ask::<String>(0, &["GET", "user:2"]), "new");
        assert!(names(dir.path()).iter().eq(["backups", "key", "new"]));
    }
}
