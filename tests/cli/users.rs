//! Tests `quorate user` against a running node.

use crate::connection::SavedLogin;

#[test]
fn a_user_is_added_restricted_given_a_new_password_and_removed() {
    let operator = SavedLogin::new();
    let added = operator.succeeds("user add shop --preset application --prefix shop:");
    operator.write("old", &added.out);
    operator.fails("user add shop --preset admin", "already exists");
    operator.succeeds("set shop:1 v --user shop --password-file old");
    operator.fails("get greeting --user shop --password-file old", "NOPERM");
    operator.succeeds("shell --user shop --password-file old PUBLISH shop:news x");
    let other = operator.run("shell --user shop --password-file old PUBLISH news x");
    assert!(format!("{other:?}").contains("NOPERM"), "{other:?}");
    let list = operator.succeeds("user list").out;
    assert!(list.contains("application, keys shop:*") && list.contains("admin, keys *"), "{list}");
    assert!(!operator.succeeds("user list --json").out.contains('#'));

    operator.fails("user change shop --preset reader", "--all-keys");
    operator.succeeds("user change shop --preset reader --all-keys");
    operator.fails("set shop:1 v --user shop --password-file old", "NOPERM");

    let rotated = operator.succeeds("user change shop --generate-password --keep-passwords");
    operator.write("new", &rotated.out);
    operator.succeeds("get greeting --user shop --password-file old");
    operator.succeeds("user change shop --new-password-file new");
    operator.fails("get greeting --user shop --password-file old", "WRONGPASS");

    operator.succeeds("user remove shop --dry-run");
    operator.succeeds("get greeting --user shop --password-file new");
    operator.succeeds("user remove shop");
    operator.fails("user change shop --enabled", "there is no user shop");
}

#[test]
fn administrators_cannot_lock_themselves_out() {
    let operator = SavedLogin::new();
    for change in ["--enabled=false", "--preset reader", "--rule=-acl", "--generate-password"] {
        operator.fails(&format!("user change default {change}"), "lock you out");
    }
    let changed = operator.succeeds("user change default --new-password-file password");
    assert!(changed.err.contains("Copy the new password to"), "{changed:?}");
    operator.succeeds("user add ada --preset admin --new-password-file password");
    operator.fails("user remove ada --user ada --password-file password", "lock you out");
    operator.succeeds("user change default --enabled=false --user ada --password-file password");
    operator.fails("get greeting", "WRONGPASS");
}

#[test]
fn glob_characters_in_a_users_prefix_match_literally_for_indexes_and_ranges() {
    let operator = SavedLogin::new();
    let added = operator.succeeds("user add shop --preset application --prefix t[1]:");
    operator.write("shop", &added.out);
    let shell = "shell --user shop --password-file shop";
    operator.succeeds(&format!("{shell} FT.CREATE own PREFIX 1 t[1]: SCHEMA a TEXT"));
    operator.succeeds(&format!("{shell} FT.SEARCH own *"));
    operator.succeeds(&format!("{shell} VKV.RANGE t[1]: TO t[1];"));
    let other = operator.run(&format!("{shell} FT.CREATE other PREFIX 1 t1: SCHEMA a TEXT"));
    assert!(format!("{other:?}").contains("NOPERM"), "{other:?}");
}

#[test]
fn acl_dryrun_agrees_with_real_search_commands_and_denials_appear_in_acl_log() {
    let operator = SavedLogin::new();
    for (name, preset) in [("shop", "application"), ("reports", "reader")] {
        let added = operator.succeeds(&format!("user add {name} --preset {preset} --prefix shop:"));
        operator.write(name, &added.out);
    }
    operator.succeeds("shell FT.CREATE hr PREFIX 1 hr: SCHEMA a TEXT");
    operator.succeeds("shell FT.CREATE items PREFIX 1 shop: SCHEMA a TEXT");
    for (user, command, is_denied) in [
        ("shop", "FT.DROPINDEX hr DD", true),
        ("shop", "FT.SEARCH hr *", true),
        ("shop", "FT.INFO hr", true),
        ("shop", "FT.CREATE all SCHEMA a TEXT", true),
        ("shop", "FT.CREATE both PREFIX 2 shop: hr: SCHEMA a TEXT", true),
        ("shop", "FT.CREATE own PREFIX 1 shop:a SCHEMA a TEXT", false),
        ("shop", "FT.SEARCH missing *", false),
        ("shop", "FT._LIST", false),
        ("reports", "FT.SEARCH items *", false),
        ("reports", "FT.DROPINDEX items", true),
        ("shop", "FT.DROPINDEX items DD", false),
    ] {
        let dry = operator.succeeds(&format!("shell ACL DRYRUN {user} {command}")).out;
        assert_eq!(dry.trim() != "OK", is_denied, "{user}: {command}: {dry}");
        let real = operator.run(&format!("shell --user {user} --password-file {user} {command}"));
        assert_eq!(format!("{real:?}").contains("NOPERM"), is_denied, "{command}: {real:?}");
    }
    let log = operator.succeeds("shell ACL LOG").out;
    assert!(log.contains("search index"), "{log}");
}
