//! Maps systemd credentials (`LoadCredential=quorate:DIRECTORY`) to settings such as
//! `password-file`. Only the service itself can read these credential files.

use std::path::Path;

use crate::settings::layers::{Layer, Source};

/// Each setting that names a secret file, and that file's name in systemd's credentials directory.
/// systemd prefixes the operator's file name with the credential's name, `quorate`.
const SECRETS: [(&str, &str); 4] = [
    ("backup-key-file", "quorate_backup-key"),
    ("s3-credentials-file", "quorate_s3-credentials"),
    ("password-file", "quorate_password"),
    ("cluster-secret-file", "quorate_cluster-secret"),
];

/// The settings for the files in `directory`.
pub(crate) fn layer(directory: &Path) -> Layer {
    let mut layer = Layer::new(Source::File("systemd's credentials".to_owned()));
    for (setting, name) in SECRETS {
        let file = directory.join(name);
        if let Some(text) = file.to_str().filter(|_| file.exists()) {
            layer.put(setting, text);
        }
    }
    layer
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::SERVE;

    #[test]
    fn only_existing_credential_files_become_settings() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("quorate_password");
        std::fs::write(&file, "s3cret").unwrap();
        let layer = layer(dir.path());
        assert_eq!(layer.get("password-file"), file.to_str());
        assert_eq!(layer.get("cluster-secret-file"), None);
        assert!(SECRETS.iter().all(|(setting, _)| SERVE.flag(setting).is_some()));
    }
}
