//! A registry on the loopback interface, with the one repository `app`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use crate::name::ContentDigest;

type RequestHook = Box<dyn FnMut(&str) -> Option<String> + Send>;

#[derive(Default)]
struct MockRegistryState {
    files: BTreeMap<String, String>,
    requests: Vec<String>,
    hook: Option<RequestHook>,
}

pub(super) struct MockRegistry {
    pub address: String,
    state: Arc<Mutex<MockRegistryState>>,
}

/// An HTTP response. Each of the `headers` ends in CRLF.
pub(super) fn reply(status: u16, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    )
}

pub(super) fn digest(text: &str) -> String {
    ContentDigest::of(text.as_bytes()).to_string()
}

impl MockRegistry {
    /// Starts with the tag `1`, whose layer is `one`.
    pub fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let registry = Self {
            address: listener.local_addr().unwrap().to_string(),
            state: Arc::default(),
        };
        let state = registry.state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                serve(&stream, &mut state.lock().unwrap());
            }
        });
        registry.push("1", "one");
        registry
    }

    pub fn image(&self, tag: &str) -> String {
        format!("{}/app:{tag}", self.address)
    }

    pub fn put(&self, path: &str, content: &str) {
        self.state
            .lock()
            .unwrap()
            .files
            .insert(format!("/v2/app/{path}"), content.into());
    }

    /// Stores content under its digest and returns its descriptor.
    fn store(&self, directory: &str, kind: &str, content: &str) -> Value {
        self.put(&format!("{directory}/{}", digest(content)), content);
        let media_type = format!("application/vnd.oci.image.{kind}");
        json!({"digest": digest(content), "mediaType": media_type, "size": content.len()})
    }

    /// Stores the blobs of an image that has the same layer twice, and returns its manifest.
    pub fn manifest(&self, architecture: &str, layer: &str) -> Value {
        let config = json!({"architecture": architecture, "os": "linux"}).to_string();
        let config = self.store("blobs", "config.v1+json", &config);
        let layer = self.store("blobs", "layer.v1.tar", layer);
        json!({"config": config, "layers": [layer, layer], "schemaVersion": 2})
    }

    pub fn tag(&self, tag: &str, manifest: &Value) -> Value {
        self.put(&format!("manifests/{tag}"), &manifest.to_string());
        self.store("manifests", "manifest.v1+json", &manifest.to_string())
    }

    pub fn push(&self, tag: &str, layer: &str) -> Value {
        self.tag(tag, &self.manifest("amd64", layer))
    }

    /// Lets `hook` answer first. It gets the whole request.
    pub fn intercept(&self, hook: impl FnMut(&str) -> Option<String> + Send + 'static) {
        self.state.lock().unwrap().hook = Some(Box::new(hook));
    }

    /// Gives `response` to the next `times` requests that contain `part`.
    pub fn answer(&self, part: &str, times: usize, response: String) {
        let (part, mut responses) = (part.to_owned(), std::iter::repeat_n(response, times));
        self.intercept(move |request| request.contains(&part).then(|| responses.next())?);
    }

    /// The number of requests so far that contain `part`.
    pub fn count(&self, part: &str) -> usize {
        self.state
            .lock()
            .unwrap()
            .requests
            .iter()
            .filter(|request| request.contains(part))
            .count()
    }
}

fn serve(mut stream: &TcpStream, state: &mut MockRegistryState) {
    let mut reader = BufReader::new(stream);
    let mut request = String::new();
    while reader.read_line(&mut request).unwrap() > 2 {}
    let length = request
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader
        .take(length.unwrap_or(0))
        .read_to_string(&mut request)
        .unwrap();
    let response = state
        .hook
        .as_mut()
        .and_then(|hook| hook(&request))
        .unwrap_or_else(|| {
            let file = request
                .split(' ')
                .nth(1)
                .and_then(|target| state.files.get(&target[target.find("/v2/")?..]));
            file.map_or(reply(404, "", ""), |content| reply(200, "", content))
        });
    state.requests.push(request);
    let _ = stream.write_all(response.as_bytes());
}
