//! Requests to one repository of a registry, with authentication and retries.

use std::cell::OnceCell;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use oci_spec::distribution::Reference;
use serde_json::Value;
use sha2::{Digest, Sha256};
use ureq::http::header::{HeaderMap, LINK, WWW_AUTHENTICATE};
use ureq::http::{Response, StatusCode};
use ureq::{Agent, Body};
use url::{Url, form_urlencoded};

use crate::credentials::{RegistryLogin, find_login};
use crate::error::one_line;
use crate::host::HostVariables;
use crate::http::{RegistryRequest, http_client, read_body, send};
use crate::manifest::MANIFEST_TYPES;
use crate::name::ContentDigest;
use crate::retry::{BACKOFF, PullFailure, retry_after};

const MAX_TAG_PAGES: usize = 20;

pub(crate) struct RepositoryClient<'a> {
    host: &'a HostVariables,
    image: &'a Reference,
    note: &'a dyn Fn(&str),
    /// The URL that ends in `/v2/NAME/`.
    base: String,
    http: Agent,
    login: OnceCell<Option<RegistryLogin>>,
    authorization: Option<String>,
    /// What a server's error message must not repeat.
    secrets: Vec<String>,
}

impl<'a> RepositoryClient<'a> {
    pub fn new(host: &'a HostVariables, image: &'a Reference, note: &'a dyn Fn(&str)) -> Self {
        let scheme = if is_plain_http(host, image.registry()) {
            "http"
        } else {
            "https"
        };
        Self {
            host,
            image,
            note,
            base: format!(
                "{scheme}://{}/v2/{}/",
                image.resolve_registry(),
                image.repository()
            ),
            http: http_client(),
            login: OnceCell::new(),
            authorization: None,
            secrets: Vec::new(),
        }
    }

    /// The manifest or index with a tag or digest, verified against the digest.
    pub fn manifest(&mut self, name: &str) -> Result<Vec<u8>, PullFailure> {
        let (headers, body) = self.document(&format!("{}manifests/{name}", self.base))?;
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
    pub fn tags(&mut self) -> Result<Vec<String>, PullFailure> {
        let mut tags = Vec::new();
        let mut url = format!("{}tags/list", self.base);
        for _ in 0..MAX_TAG_PAGES {
            let (headers, body) = self.document(&url)?;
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
    pub fn blob(
        &mut self,
        digest: &ContentDigest,
        size: u64,
        mut file: &File,
    ) -> Result<(), PullFailure> {
        let start = file.stream_position()?;
        let wrong =
            |what: &str| PullFailure::Content(format!("blob {digest} does not match its {what}"));
        self.with_retries(|client| {
            file.seek(SeekFrom::Start(start))?;
            let response = client.get(&format!("{}blobs/{digest}", client.base), true)?;
            let mut body = response.into_body().into_reader();
            let (mut left, mut hasher, mut buffer) = (size, Sha256::new(), vec![0; 1 << 16]);
            while let length @ 1.. = body.read(&mut buffer).map_err(ureq::Error::from)? {
                left = left
                    .checked_sub(length as u64)
                    .ok_or_else(|| wrong("size"))?;
                hasher.update(&buffer[..length]);
                file.write_all(&buffer[..length])?;
            }
            match left {
                0 if ContentDigest::finish(hasher) == *digest => Ok(()),
                0 => Err(wrong("digest")),
                _ => Err(wrong("size")),
            }
        })
    }

    fn document(&mut self, url: &str) -> Result<(HeaderMap, Vec<u8>), PullFailure> {
        self.with_retries(|client| {
            let response = client.get(url, false)?;
            Ok((response.headers().clone(), read_body(response)?))
        })
    }

    fn with_retries<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Result<T, PullFailure>,
    ) -> Result<T, PullFailure> {
        for backoff in BACKOFF {
            let failure = match attempt(self) {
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
            std::thread::sleep(pause);
        }
        attempt(self)
    }

    /// One request to the registry, which is repeated once if it is challenged.
    fn get(&mut self, url: &str, is_blob: bool) -> Result<Response<Body>, PullFailure> {
        let request = |client: &Self| {
            let request = RegistryRequest {
                accept: MANIFEST_TYPES.join(", "),
                authorization: client.authorization.clone(),
                is_blob,
                ..RegistryRequest::get(url)?
            };
            send(&client.http, client.host, request)
        };
        let (answerer, mut response) = request(self)?;
        let own = Url::parse(url).is_ok_and(|url| url.origin() == answerer.origin());
        if response.status() == StatusCode::UNAUTHORIZED && own {
            let login = self
                .login
                .get_or_init(|| find_login(self.host, self.image, self.note))
                .clone();
            self.authorization = self.answer_challenge(response.headers(), login)?;
            (_, response) = request(self)?;
        } else if response.status() == StatusCode::UNAUTHORIZED
            && bearer_parameter(response.headers(), "realm").is_some()
        {
            // A server that the registry redirects to has no claim to the credentials, but may hand out
            // anonymous tokens.
            let request = RegistryRequest {
                accept: MANIFEST_TYPES.join(", "),
                authorization: self.answer_challenge(response.headers(), None)?,
                is_blob,
                ..RegistryRequest::get(answerer.as_str())?
            };
            (_, response) = send(&self.http, self.host, request)?;
        }
        self.check_status(response)
    }

    /// The `Authorization` header that a challenge asks for, if there are credentials or a token for it.
    fn answer_challenge(
        &mut self,
        headers: &HeaderMap,
        login: Option<RegistryLogin>,
    ) -> Result<Option<String>, PullFailure> {
        let mut basic = None;
        match login.clone() {
            Some(RegistryLogin::Password(user, password)) => {
                let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
                basic = Some(format!("Basic {encoded}"));
                self.secrets.extend([encoded, password]);
            }
            Some(RegistryLogin::IdentityToken(token)) => self.secrets.push(token),
            None => {}
        }
        let Some(realm) = bearer_parameter(headers, "realm") else {
            return Ok(basic);
        };
        if self.base.starts_with("https:") && !realm.starts_with("https:") {
            return Err(PullFailure::Content(
                "the registry's token service does not use TLS".into(),
            ));
        }
        // A mirror may know the repository under another name. Only the right to pull is requested.
        let named = bearer_parameter(headers, "scope").and_then(|scope| {
            Some(
                scope
                    .split(' ')
                    .next()?
                    .strip_prefix("repository:")?
                    .rsplit_once(':')?
                    .0
                    .to_owned(),
            )
        });
        let repository = named.as_deref().unwrap_or(self.image.repository());
        let mut fields = vec![("scope", format!("repository:{repository}:pull"))];
        fields.extend(bearer_parameter(headers, "service").map(|service| ("service", service)));
        let mut request = RegistryRequest::get(&realm)?;
        request.authorization = basic;
        if let Some(RegistryLogin::IdentityToken(token)) = login {
            fields.push(("grant_type", "refresh_token".into()));
            fields.push(("client_id", "chaosrun".into()));
            fields.push(("refresh_token", token));
            let mut form = form_urlencoded::Serializer::new(String::new());
            request.form = Some(form.extend_pairs(fields).finish());
        } else {
            request.url.query_pairs_mut().extend_pairs(fields);
        }
        let (_, response) = send(&self.http, self.host, request)?;
        let body = read_body(self.check_status(response)?)?;
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token = ["token", "access_token"]
            .iter()
            .filter_map(|key| answer[key].as_str())
            .find(|token| !token.is_empty() && token.bytes().all(|c| c.is_ascii_graphic()))
            .ok_or_else(|| {
                PullFailure::Content("the registry's token service sent no valid token".into())
            })?;
        self.secrets.push(token.into());
        Ok(Some(format!("Bearer {token}")))
    }

    fn check_status(&self, response: Response<Body>) -> Result<Response<Body>, PullFailure> {
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let retry_after = retry_after(response.headers());
        let body = read_body(response).unwrap_or_default();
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
