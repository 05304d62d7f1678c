//! Plain HTTP requests through a proxy.
//!
//! ureq tunnels these with `CONNECT`, which many proxies allow only for port 443. So the request is addressed
//! to the proxy, with the whole URL as its path. The transport then drops that path's leading slash, which
//! gives the absolute form of RFC 9112, section 3.2.2.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ureq::http::Request;
use ureq::http::header::{HOST, PROXY_AUTHORIZATION};
use ureq::http::request::Builder;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, DefaultConnector, NextTimeout, Transport,
};
use ureq::{Agent, Error, Proxy};
use url::{Position, Url};

/// An agent like `direct` for one request to `url` through `proxy`, and the start of that request.
pub(crate) fn through_proxy(direct: &Agent, proxy: &Proxy, url: &Url) -> (Agent, Builder) {
    let connector = DefaultConnector::new().chain(AbsoluteFormConnector);
    let agent = Agent::with_parts(
        direct.config().clone(),
        connector,
        DefaultResolver::default(),
    );
    let scheme = proxy.uri().scheme_str().unwrap_or("http");
    let (host, port) = (proxy.host(), proxy.port());
    let target = &url[Position::BeforeHost..Position::AfterQuery];
    let mut head = Request::get(format!("{scheme}://{host}:{port}/http://{target}"))
        .header(HOST, &url[Position::BeforeHost..Position::AfterPort]);
    if let Some(user) = proxy.username() {
        let pair = format!("{user}:{}", proxy.password().unwrap_or_default());
        let credentials = format!("Basic {}", BASE64_STANDARD.encode(pair));
        head = head.header(PROXY_AUTHORIZATION, credentials);
    }
    (agent, head)
}

#[derive(Debug)]
struct AbsoluteFormConnector;

impl Connector<Box<dyn Transport>> for AbsoluteFormConnector {
    type Out = AbsoluteFormTransport;

    fn connect(
        &self,
        _: &ConnectionDetails<'_>,
        chained: Option<Box<dyn Transport>>,
    ) -> Result<Option<Self::Out>, Error> {
        Ok(chained.map(|inner| AbsoluteFormTransport {
            inner,
            sent_request_line: false,
        }))
    }
}

#[derive(Debug)]
struct AbsoluteFormTransport {
    inner: Box<dyn Transport>,
    sent_request_line: bool,
}

impl Transport for AbsoluteFormTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        self.inner.buffers()
    }

    fn transmit_output(&mut self, mut amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        let output = &mut self.inner.buffers().output()[..amount];
        if !self.sent_request_line
            && let Some(slash) = output.iter().position(|&byte| byte == b'/')
        {
            output.copy_within(slash + 1.., slash);
            amount -= 1;
            self.sent_request_line = true;
        }
        self.inner.transmit_output(amount, timeout)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.inner.await_input(timeout)
    }

    fn is_open(&mut self) -> bool {
        self.inner.is_open()
    }

    fn is_tls(&self) -> bool {
        self.inner.is_tls()
    }
}
