//! The command, environment and user with which init starts a guest's program.

use std::collections::BTreeMap;

use super::accounts::{UserIds, image_user};
use crate::container::ContainerSettings;
use crate::error::ArtifactError;
use crate::initrd::Initrd;
use chaosrun_language::plan::model::GuestSpec;

/// A guest's launch settings. The scenario's settings for a node override them.
#[derive(Default)]
pub(super) struct LaunchSpec {
    /// The program and its first arguments.
    pub command: Vec<String>,
    /// Whether the command comes from the scenario. Only then are placeholders in it expanded.
    pub from_scenario: bool,
    /// The arguments that follow `command` if the scenario gives none.
    pub default_args: Vec<String>,
    /// The environment.
    pub env: BTreeMap<String, String>,
    /// The working directory.
    pub directory: Option<String>,
    /// The user and group to run as. `None` is root.
    pub user: Option<UserIds>,
    /// The settings of its container, if it runs in one.
    pub container: Option<chaosrun_protocol::setup::ContainerSetup>,
}

impl LaunchSpec {
    /// The settings for a command that the scenario gives.
    pub(super) fn of_scenario(command: Vec<String>) -> Self {
        Self {
            command,
            from_scenario: true,
            ..Self::default()
        }
    }

    /// The settings of a container image, with the guest's overrides. As in Kubernetes, `command`
    /// replaces the entry point and its arguments, and `args` replaces only the arguments.
    ///
    /// # Errors
    /// Neither the image nor the guest has a command, or the image's user does not exist.
    pub(super) fn of_image(
        name: &str,
        guest: &GuestSpec,
        settings: &ContainerSettings,
        root: &Initrd,
    ) -> Result<Self, ArtifactError> {
        let mut start = match guest.command.is_empty() {
            true => Self {
                command: settings.entrypoint.clone(),
                default_args: settings.command.clone(),
                ..Self::default()
            },
            false => Self::of_scenario(guest.command.clone()),
        };
        let nothing = start.command.is_empty() && start.default_args.is_empty();
        if nothing && guest.args.is_empty() && guest.tests.is_none() {
            return Err(ArtifactError::NoCommand {
                guest: name.to_owned(),
                why: "its image has neither an entry point nor a command".to_owned(),
            });
        }
        start.env.clone_from(&settings.env);
        start.directory = Some(settings.directory.clone()).filter(|path| !path.is_empty());
        if guest.user.is_none() {
            let wrong = || ArtifactError::Container {
                image: format!("the image of the guest `{name}`"),
                why: format!("its user `{}` does not exist in the image", settings.user),
            };
            let (ids, home) = image_user(root, &settings.user).ok_or_else(wrong)?;
            start.user = Some(ids).filter(|ids| *ids != (0, 0));
            start.env.entry("HOME".to_owned()).or_insert(home);
        }
        Ok(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chaosrun_language::plan::model::{Artifact, GuestSource, RestartPolicy, RootStorage};

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(ToOwned::to_owned).collect()
    }

    fn start(
        command: &str,
        args: &str,
        settings: &ContainerSettings,
    ) -> Result<LaunchSpec, ArtifactError> {
        let file = Artifact::Content {
            blake3: String::new(),
            size_bytes: 0,
        };
        let guest = GuestSpec {
            ready_timeout_ns: None,
            literal: false,
            container: Default::default(),
            program: GuestSource::Image { file },
            command: words(command),
            args: words(args),
            env: BTreeMap::new(),
            files: Vec::new(),
            restart: RestartPolicy::Never,
            user: None,
            cwd: None,
            ready: None,
            needs: Vec::new(),
            covered: false,
            root: RootStorage::Auto,
            tests: None,
            collect: Vec::new(),
        };
        let mut root = Initrd::new();
        root.file("etc/passwd", 0o644, "db:x:70:71::/srv/db:/bin/sh\n")
            .unwrap();
        root.file("etc/group", 0o644, "tape:x:26:\n").unwrap();
        LaunchSpec::of_image("app", &guest, settings, &root)
    }

    #[test]
    fn a_command_replaces_all_and_arguments_only_arguments() {
        let settings = ContainerSettings {
            entrypoint: words("/entry serve"),
            command: words("--port 1"),
            ..ContainerSettings::default()
        };
        let own = start("", "", &settings).unwrap();
        assert_eq!(own.command, settings.entrypoint);
        assert_eq!(own.default_args, settings.command);
        assert!(!own.from_scenario);
        let other = start("sh -c", "", &settings).unwrap();
        assert_eq!(
            (other.command, other.default_args),
            (words("sh -c"), Vec::new())
        );
        assert!(other.from_scenario);
        assert!(start("", "", &ContainerSettings::default()).is_err());
        assert!(start("", "sh", &ContainerSettings::default()).is_ok());
    }

    #[test]
    fn users_are_what_docker_takes_them_for() {
        let user = |text: &str| {
            let settings = ContainerSettings {
                user: text.to_owned(),
                command: words("x"),
                ..ContainerSettings::default()
            };
            let start = start("", "", &settings).ok()?;
            Some((start.user, start.env["HOME"].clone()))
        };
        let found = |ids, home: &str| Some((ids, home.to_owned()));
        assert_eq!(user(""), found(None, "/root"));
        assert_eq!(user("root"), found(None, "/root"));
        assert_eq!(user("db"), found(Some((70, 71)), "/srv/db"));
        assert_eq!(user("70"), found(Some((70, 71)), "/srv/db"));
        assert_eq!(user("db:tape"), found(Some((70, 26)), "/srv/db"));
        assert_eq!(user("1000"), found(Some((1000, 0)), "/"));
        assert_eq!(user("1000:5"), found(Some((1000, 5)), "/"));
        assert_eq!(user("nobody"), None);
        assert_eq!(user("db:nobody"), None);
    }
}
