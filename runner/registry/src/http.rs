//! HTTP with proxies, timeouts and redirects that keep credentials at their origin.

use std::time::Duration;

use reqwest::header::{AUTHORIZATION, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Client, NoProxy, Proxy, RequestBuilder, Response};

use crate::host::{HostVariables, MAX_DOCUMENT_BYTES};
use crate::retry::PullFailure;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for the headers, for the body of a document, and for each read of a blob.
const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_REDIRECTS: usize = 10;

pub(crate) fn http_client(host: &HostVariables) -> Result<Client, PullFailure> {
    #[allow(deprecated, reason = "the replacement needs a large C library")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut builder = Client::builder()
        .user_agent(concat!("chaosrun/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(TIMEOUT)
        .redirect(Policy::none())
        .no_proxy();
    let variable = |name: &str| host.text(name).or_else(|| host.text(&name.to_uppercase()));
    let direct = format!(
        "localhost,127.0.0.0/8,{}",
        variable("no_proxy").unwrap_or_default()
    );
    let proxies = [
        variable("http_proxy").map(Proxy::http),
        variable("https_proxy").map(Proxy::https),
        variable("all_proxy").map(Proxy::all),
    ];
    for proxy in proxies.into_iter().flatten() {
        let proxy = proxy.map_err(|_| {
            PullFailure::permanent("http_proxy, https_proxy or all_proxy is not a URL")
        })?;
        builder = builder.proxy(proxy.no_proxy(NoProxy::from_string(&direct)));
    }
    Ok(builder.build()?)
}

/// Sends a request and follows redirects. reqwest would drop the credentials only for the hop that
/// changes the origin, and send them again on the next one.
pub(crate) async fn send(request: RequestBuilder) -> Result<Response, PullFailure> {
    let (client, request) = request.build_split();
    let mut request = request?;
    for _ in 0..=MAX_REDIRECTS {
        let response = client
            .execute(request.try_clone().expect("no body is a stream"))
            .await?;
        let location = response
            .headers()
            .get(LOCATION)
            .filter(|_| response.status().is_redirection());
        let Some(next) = location.and_then(|value| request.url().join(value.to_str().ok()?).ok())
        else {
            return Ok(response);
        };
        if next.origin() != request.url().origin() {
            request.headers_mut().remove(AUTHORIZATION);
            *request.body_mut() = None;
        }
        *request.url_mut() = next;
    }
    Err(PullFailure::permanent("too many redirects"))
}

/// The body of a manifest or another small document.
pub(crate) async fn read_body(mut response: Response) -> Result<Vec<u8>, PullFailure> {
    let read = async {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            body.extend_from_slice(&chunk);
            if body.len() > MAX_DOCUMENT_BYTES {
                return Err(PullFailure::Content(
                    "the registry sent a document larger than 4 MiB".into(),
                ));
            }
        }
        Ok(body)
    };
    tokio::time::timeout(TIMEOUT, read)
        .await
        .map_err(|_| PullFailure::permanent("the transfer timed out"))?
}
