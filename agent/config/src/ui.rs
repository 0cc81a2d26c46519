//! `ui_config`: the web UI.

use super::error::ConfigError;
use super::settings::Settings;
use std::path::PathBuf;

/// The default path.
const PATH: &str = "/ui/";

/// The settings of the web UI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UiConfig {
    pub enabled: bool,
    /// The URL path of the UI. It begins and ends with a slash.
    pub path: String,
    /// A directory that is served instead of the built-in files.
    pub dir: Option<PathBuf>,
    /// Whether the agent records which services are looked up from its node.
    pub dependencies: bool,
}

pub(super) fn read(settings: &Settings<'_>) -> Result<UiConfig, ConfigError> {
    let mut path = PATH.to_owned();
    // The newer key comes last, and so takes precedence.
    for key in ["ui_content_path", "ui_config.content_path"] {
        let Some(text) = settings.text(key) else { continue };
        let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '/');
        if !text.chars().all(fits) {
            return settings.refuse(key, "can only contain alphanumeric, -, _, or /");
        }
        let names: Vec<&str> = text.split('/').filter(|name| !name.is_empty()).collect();
        if matches!(names[..], [] | ["v1", ..]) {
            return settings.refuse(key, "must have a name, and not be that of the API, /v1/");
        }
        path = format!("/{}/", names.join("/"));
    }

    let enabled = settings.flag("ui_config.enabled").or_else(|| settings.flag("ui"));
    Ok(UiConfig {
        enabled: enabled.unwrap_or_default(),
        path,
        dir: settings.path("ui_config.dir").or_else(|| settings.path("ui_dir")),
        dependencies: settings.flag("ui_config.dependencies").unwrap_or(true),
    })
}
