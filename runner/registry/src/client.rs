//! Requests to one repository of a registry, with authentication and retries.
//!
//! `oci_client::Client` is not used: it hides `Retry-After` and `Link`, buffers documents without a limit,
//! and sends credentials to another origin if that origin redirects to itself.

use std::cell::OnceCell;
use std::fs::File;
use std::io::{Seek, SeekFrom, Write};
use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use oci_client::secrets::RegistryAuth;
use oci_client::{Reference, manifest};
use reqwest::header::{ACCEPT, HeaderMap, LINK, WWW_AUTHENTICATE};
use reqwest::{RequestBuilder, Response, StatusCode, Url};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::credentials::{RegistryLogin, find_login};
use crate::error::one_line;
use crate::host::HostVariables;
use crate::http::{http_client, read_body, send};
use crate::name::ContentDigest;
use crate::retry::{BACKOFF, PullFailure, retry_after};

const MAX_TAG_PAGES: usize = 20;
const MEDIA_TYPES: [&str; 5] = [
    manifest::OCI_IMAGE_INDEX_MEDIA_TYPE,
    manifest::OCI_IMAGE_MEDIA_TYPE,
    manifest::IMAGE_MANIFEST_LIST_MEDIA_TYPE,
    manifest::IMAGE_MANIFEST_MEDIA_TYPE,
    "application/json",
];

pub(crate) struct RepositoryClient<'a> {
    host: &'a HostVariables,
    image: &'a Reference,
    note: &'a dyn Fn(&str),
    /// The URL that ends in `/v2/NAME/`.
    base: String,
    http: reqwest::Client,
    login: OnceCell<Option<RegistryLogin>>,
    auth: RegistryAuth,
    /// What a server's error message must not repeat.
    secrets: Vec<String>,
}

impl<'a> RepositoryClient<'a> {
    pub fn new(
        host: &'a HostVariables,
        image: &'a Reference,
        note: &'a dyn Fn(&str),
    ) -> Result<Self, PullFailure> {
        let scheme = if is_plain_http(host, image.registry()) {
            "http"
        } else {
            "https"
        };
        Ok(Self {
            host,
            image,
            note,
            base: format!(
                "{scheme}://{}/v2/{}/",
                image.resolve_registry(),
                image.repository()
            ),
            http: http_client(host)?,
            login: OnceCell::new(),
            auth: RegistryAuth::Anonymous,
            secrets: Vec::new(),
        })
    }

    /// The manifest or index with a tag or digest, verified against the digest.
    pub async fn manifest(&mut self, name: &str) -> Result<Vec<u8>, PullFailure> {
        let (headers, body) = self
            .document(&format!("{}manifests/{name}", self.base))
            .await?;
        let announced = headers
            .get("docker-content-digest")
            .and_then(|value| value.to_str().ok());
        let expected = [Some(name), announced]
            .into_iter()
            .flatten()
            .find(|text| text.starts_with("sha256:"));
        // The digest of such a manifest does not cover all of its bytes.
        if serde_json::from_slice::<Value>(&body).is_ok_and(|json| json["schemaVersion"] == 1) {
            return Err(PullFailure::Content(
                "its manifest has the obsolete schema version 1".into(),
            ));
        }
        match expected.filter(|&digest| digest != ContentDigest::of(&body).to_string()) {
            Some(digest) => Err(PullFailure::Content(format!(
                "the manifest does not match its digest {digest}"
            ))),
            None => Ok(body),
        }
    }

    /// The tags on the first pages of the repository's list.
    pub async fn tags(&mut self) -> Result<Vec<String>, PullFailure> {
        let mut tags = Vec::new();
        let mut url = format!("{}tags/list", self.base);
        for _ in 0..MAX_TAG_PAGES {
            let (headers, body) = self.document(&url).await?;
            let page: Value = serde_json::from_slice(&body).unwrap_or_default();
            let names = page["tags"].as_array().into_iter().flatten();
            tags.extend(names.filter_map(Value::as_str).map(str::to_owned));
            match next_page(&url, &headers) {
                Some(next) => url = next.into(),
                None => break,
            }
        }
        Ok(tags)
    }

    /// Appends a verified blob of exactly `size` bytes to `file`.
    pub async fn blob(
        &mut self,
        digest: &ContentDigest,
        size: u64,
        mut file: &File,
    ) -> Result<(), PullFailure> {
        let start = file.stream_position()?;
        let wrong =
            |what: &str| PullFailure::Content(format!("blob {digest} does not match its {what}"));
        self.with_retries(async |client| {
            file.seek(SeekFrom::Start(start))?;
            let mut response = client
                .get(&format!("{}blobs/{digest}", client.base))
                .await?;
            let (mut left, mut hasher) = (size, Sha256::new());
            while let Some(chunk) = response.chunk().await? {
                left = left
                    .checked_sub(chunk.len() as u64)
                    .ok_or_else(|| wrong("size"))?;
                hasher.update(&chunk);
                file.write_all(&chunk)?;
            }
            match left {
                0 if ContentDigest::finish(hasher) == *digest => Ok(()),
                0 => Err(wrong("digest")),
                _ => Err(wrong("size")),
            }
        })
        .await
    }

    async fn document(&mut self, url: &str) -> Result<(HeaderMap, Vec<u8>), PullFailure> {
        self.with_retries(async |client| {
            let response = client.get(url).await?;
            Ok((response.headers().clone(), read_body(response).await?))
        })
        .await
    }

    async fn with_retries<T>(
        &mut self,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, PullFailure>,
    ) -> Result<T, PullFailure> {
        for backoff in BACKOFF {
            let failure = match attempt(self).await {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            let Some(pause) = failure.pause(backoff) else {
                return Err(failure);
            };
            (self.note)(&format!(
                "{}: {failure}; retrying in {pause:.0?}",
                self.image
            ));
            tokio::time::sleep(pause).await;
        }
        attempt(self).await
    }

    /// One request to the registry, which is repeated once if it is challenged.
    async fn get(&mut self, url: &str) -> Result<Response, PullFailure> {
        let mut response = send(self.request(url)).await?;
        // A server that the registry redirects to has no claim to the credentials.
        let own = Url::parse(url).is_ok_and(|url| url.origin() == response.url().origin());
        if response.status() == StatusCode::UNAUTHORIZED && own {
            self.auth = self.answer_challenge(response.headers()).await?;
            response = send(self.request(url)).await?;
        }
        self.check_status(response).await
    }

    fn request(&self, url: &str) -> RequestBuilder {
        let request = self.http.get(url).header(ACCEPT, MEDIA_TYPES.join(", "));
        match &self.auth {
            RegistryAuth::Anonymous => request,
            RegistryAuth::Basic(user, password) => request.basic_auth(user, Some(password)),
            RegistryAuth::Bearer(token) => request.bearer_auth(token),
        }
    }

    async fn answer_challenge(&mut self, headers: &HeaderMap) -> Result<RegistryAuth, PullFailure> {
        let login = self
            .login
            .get_or_init(|| find_login(self.host, self.image, self.note))
            .clone();
        self.secrets.extend(match login.clone() {
            Some(RegistryLogin::Password(user, password)) => {
                vec![
                    BASE64_STANDARD.encode(format!("{user}:{password}")),
                    password,
                ]
            }
            Some(RegistryLogin::IdentityToken(token)) => vec![token],
            None => vec![],
        });
        let Some(realm) = bearer_parameter(headers, "realm") else {
            return Ok(match login {
                Some(RegistryLogin::Password(user, password)) => {
                    RegistryAuth::Basic(user, password)
                }
                _ => RegistryAuth::Anonymous,
            });
        };
        if self.base.starts_with("https:") && !realm.starts_with("https:") {
            return Err(PullFailure::Content(
                "the registry's token service does not use TLS".into(),
            ));
        }
        let mut fields = vec![(
            "scope",
            format!("repository:{}:pull", self.image.repository()),
        )];
        fields.extend(bearer_parameter(headers, "service").map(|service| ("service", service)));
        let request = match login {
            None => self.http.get(realm).query(&fields),
            Some(RegistryLogin::Password(user, password)) => self
                .http
                .get(realm)
                .query(&fields)
                .basic_auth(user, Some(password)),
            Some(RegistryLogin::IdentityToken(token)) => {
                fields.push(("grant_type", "refresh_token".into()));
                fields.push(("client_id", "chaosrun".into()));
                fields.push(("refresh_token", token));
                self.http.post(realm).form(&fields)
            }
        };
        let body = read_body(self.check_status(send(request).await?).await?).await?;
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token = ["token", "access_token"]
            .iter()
            .filter_map(|key| answer[key].as_str())
            .find(|token| !token.is_empty() && token.bytes().all(|c| c.is_ascii_graphic()))
            .ok_or_else(|| {
                PullFailure::Content("the registry's token service sent no valid token".into())
            })?;
        self.secrets.push(token.into());
        Ok(RegistryAuth::Bearer(token.into()))
    }

    async fn check_status(&self, response: Response) -> Result<Response, PullFailure> {
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let retry_after = retry_after(response.headers());
        let body = read_body(response).await.unwrap_or_default();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut detail = String::new();
        if let Some(message) = body["errors"][0]["message"].as_str() {
            let secrets = self.secrets.iter().filter(|secret| !secret.is_empty());
            let message = secrets.fold(message.to_owned(), |text, secret| {
                text.replace(secret, "***")
            });
            detail = format!(" ({})", one_line(&message));
        }
        match (status.as_u16(), self.login.get(), retry_after) {
            (401 | 403, Some(Some(_)), _) => detail += " to the stored credentials",
            (401 | 403, Some(None), _) => detail += ", and no credentials are stored for it",
            (_, _, Some(pause)) => detail += &format!(" and asks to wait {pause:.0?}"),
            _ => {}
        }
        Err(PullFailure::Status {
            status,
            detail,
            retry_after,
        })
    }
}

/// Whether `registry` is on the loopback interface, or is listed as insecure with or without its port.
pub(crate) fn is_plain_http(host: &HostVariables, registry: &str) -> bool {
    let name = registry.split(':').next().unwrap_or(registry);
    let listed = host
        .text("CHAOSRUN_INSECURE_REGISTRIES")
        .unwrap_or_default();
    name == "localhost"
        || name
            .parse()
            .is_ok_and(|address: IpAddr| address.is_loopback())
        || listed
            .split([',', ' '])
            .any(|entry| entry == registry || entry == name)
}

fn bearer_parameter(headers: &HeaderMap, name: &str) -> Option<String> {
    let values = headers.get_all(WWW_AUTHENTICATE).into_iter();
    values
        .filter_map(|value| http_auth::parse_challenges(value.to_str().ok()?).ok())
        .flatten()
        .filter(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"))
        .flat_map(|challenge| challenge.params)
        .find(|(key, _)| key.eq_ignore_ascii_case(name))
        .map(|(_, value)| value.to_unescaped())
}

/// The target of a `Link: <URL>; rel="next"` header, if it has the same origin.
fn next_page(current: &str, headers: &HeaderMap) -> Option<Url> {
    let current = Url::parse(current).ok()?;
    let mut links = headers
        .get(LINK)?
        .to_str()
        .ok()?
        .split('<')
        .filter_map(|link| link.split_once('>'));
    let (target, _) = links.find(|(_, parameters)| parameters.contains("next"))?;
    current
        .join(target)
        .ok()
        .filter(|next| next.origin() == current.origin())
}
