//! The credentials that `docker login` and `podman login` store.
//!
//! Errors never quote a file or the output of a credential helper.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use oci_spec::distribution::Reference;
use serde_json::Value;

use crate::host::{HostVariables, query, read_settings};

const AUTH_CONFIG: &str = "DOCKER_AUTH_CONFIG";
/// The key under which Docker stores the credentials for its default registry.
const DEFAULT_REGISTRY_KEY: &str = "https://index.docker.io/v1/";

#[derive(Clone)]
#[cfg_attr(test, derive(Debug, PartialEq))]
pub(crate) enum RegistryLogin {
    Password(String, String),
    /// An OAuth 2 refresh token.
    IdentityToken(String),
}

/// The first login for `image`. A broken source only gives a note, because the image may be public.
pub(crate) fn find_login(
    host: &HostVariables,
    image: &Reference,
    note: &dyn Fn(&str),
) -> Option<RegistryLogin> {
    let home = |name| host.path("HOME").map(|home| home.join(name));
    let podman = |directory: PathBuf| directory.join("containers/auth.json");
    let files = [
        host.path("REGISTRY_AUTH_FILE"),
        host.path("DOCKER_CONFIG")
            .or(home(".docker"))
            .map(|directory| directory.join("config.json")),
        host.path("XDG_RUNTIME_DIR").map(podman).or_else(|| {
            // Where podman stores logins without a session, as it does for root in CI.
            let user = std::fs::metadata("/proc/self").ok()?.uid();
            Some(format!("/run/containers/{user}/auth.json").into())
        }),
        host.path("XDG_CONFIG_HOME").or(home(".config")).map(podman),
    ];
    // GitLab's runners and Docker take a whole configuration from this variable.
    let variable = host
        .text(AUTH_CONFIG)
        .map(|text| (AUTH_CONFIG.to_owned(), Ok(Some(text))));
    let files = files
        .iter()
        .flatten()
        .map(|file| (file.display().to_string(), read_settings(file)));
    variable
        .into_iter()
        .chain(files)
        .find_map(|(source, text)| {
            let login = text
                .map_err(|error| error.to_string())
                .transpose()?
                .and_then(|text| login_in(host, &text, image));
            login.unwrap_or_else(|why| {
                note(&format!("ignoring the credentials in {source}: {why}"));
                None
            })
        })
}

fn login_in(
    host: &HostVariables,
    text: &str,
    image: &Reference,
) -> Result<Option<RegistryLogin>, String> {
    let config: Value = serde_json::from_str(text)
        .map_err(|error| format!("line {} is not valid JSON", error.line()))?;
    let helper = entry_for(&config["credHelpers"], image).unwrap_or(&config["credsStore"]);
    if let Some(helper) = non_empty(helper)
        && let Some(login) = ask_helper(host, &helper, image.registry())?
    {
        return Ok(Some(login));
    }
    let entry = entry_for(&config["auths"], image).unwrap_or(&Value::Null);
    if let Some(token) = non_empty(&entry["identitytoken"]) {
        return Ok(Some(RegistryLogin::IdentityToken(token)));
    }
    let Some(encoded) = non_empty(&entry["auth"]) else {
        let pair = non_empty(&entry["username"]).zip(non_empty(&entry["password"]));
        return Ok(pair.map(|(user, password)| RegistryLogin::Password(user, password)));
    };
    let decoded = BASE64_STANDARD_NO_PAD
        .decode(encoded.replace(['=', '\r', '\n'], ""))
        .unwrap_or_default();
    let decoded = String::from_utf8_lossy(&decoded);
    let (user, password) = decoded
        .split_once(':')
        .ok_or("`auth` is not USER:PASSWORD in Base64")?;
    Ok(Some(RegistryLogin::Password(user.into(), password.into())))
}

fn non_empty(value: &Value) -> Option<String> {
    value
        .as_str()
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
}

/// The most specific entry. A key is a registry, its URL, or (for podman) a namespace in it.
fn entry_for<'a>(table: &'a Value, image: &Reference) -> Option<&'a Value> {
    let wanted = format!("{}/{}/", image.registry(), image.repository());
    let matches = table.as_object()?.iter().filter_map(|(key, entry)| {
        let scope = match key.split_once("://") {
            Some((_, rest)) => rest.split('/').next()?,
            None => key.trim_end_matches('/'),
        };
        let scope = match scope {
            "index.docker.io" | "registry-1.docker.io" => "docker.io",
            other => other,
        };
        // Docker keeps tokens for other purposes below the default key.
        let unrelated = key.starts_with(DEFAULT_REGISTRY_KEY) && key != DEFAULT_REGISTRY_KEY;
        (!unrelated && wanted.starts_with(&format!("{scope}/")))
            .then_some(((scope.len(), key == scope), entry))
    });
    matches
        .max_by_key(|(rank, _)| *rank)
        .map(|(_, entry)| entry)
}

fn ask_helper(
    host: &HostVariables,
    helper: &str,
    registry: &str,
) -> Result<Option<RegistryLogin>, String> {
    let name = format!("docker-credential-{}", helper.escape_debug());
    let program = host
        .find_program(&name)
        .ok_or(format!("{name} is not in PATH"))?;
    let server = if registry == "docker.io" {
        DEFAULT_REGISTRY_KEY
    } else {
        registry
    };
    let output = query(host.command(&program).arg("get"), server)
        .map_err(|error| format!("{name}: {error}"))?;
    if output.stdout.starts_with(b"credentials not found") {
        return Ok(None);
    }
    if !output.status.success() {
        return Err(format!("{name} failed ({})", output.status));
    }
    let answer: Value =
        serde_json::from_slice(&output.stdout).map_err(|_| format!("{name} did not print JSON"))?;
    Ok(non_empty(&answer["Secret"]).map(|secret| {
        match answer["Username"].as_str().unwrap_or_default() {
            "<token>" => RegistryLogin::IdentityToken(secret),
            user => RegistryLogin::Password(user.into(), secret),
        }
    }))
}
