//! Amazon S3's API, with path-style addresses. A register is an object, and a set the objects with a prefix.

use std::time::Duration;

use reqwest::{Client, StatusCode};
use rusty_s3::actions::{CreateBucket, ListObjectsV2};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use serde_json::Value;

use super::http::{new_client, send};
use super::{ClientResult, ConnectTarget, DatabaseClient, unsupported};
use crate::operation::{Call, WorkloadOp};
use crate::value::ValueCodec;

/// The longest that S3 allows, so that signatures survive most clock faults.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);

pub struct S3Client {
    client: Client,
    bucket: Bucket,
    credentials: Credentials,
    prefix: String,
}

impl S3Client {
    async fn put(&self, object: &str, body: String) -> ClientResult<Value> {
        let url = self
            .bucket
            .put_object(Some(&self.credentials), object)
            .sign(SIGNATURE_LIFETIME);
        send(self.client.put(url).body(body))
            .await?
            .success()
            .map(|_| Value::Null)
    }

    /// The names of the objects with a prefix, without it.
    async fn list(&self, prefix: &str) -> ClientResult<Vec<String>> {
        let mut list = self.bucket.list_objects_v2(Some(&self.credentials));
        list.with_prefix(prefix);
        let mut names = Vec::new();
        loop {
            let body = send(self.client.get(list.sign(SIGNATURE_LIFETIME)))
                .await?
                .success()?;
            let page = ListObjectsV2::parse_response(&body)?;
            // Some servers percent-encode the slashes.
            let keys = page
                .contents
                .iter()
                .map(|object| object.key.replace("%2F", "/"));
            names.extend(keys.map(|key| key.trim_start_matches(prefix).to_owned()));
            match page
                .next_continuation_token
                .filter(|token| !token.is_empty())
            {
                Some(token) => list.with_continuation_token(token),
                None => return Ok(names),
            }
        }
    }
}

impl DatabaseClient for S3Client {
    async fn connect(target: ConnectTarget) -> ClientResult<Self> {
        let option = |name| target.config.option(name);
        let endpoint = format!("http://{}", target.server().authority()).parse()?;
        Ok(Self {
            client: new_client()?,
            bucket: Bucket::new(endpoint, UrlStyle::Path, option("bucket"), option("region"))?,
            credentials: Credentials::new(option("user"), option("password")),
            prefix: target.config.namespace(),
        })
    }

    async fn set_up(&mut self) -> ClientResult<()> {
        if self.list(&self.prefix).await.is_err() {
            let url = CreateBucket::new(&self.bucket, &self.credentials).sign(SIGNATURE_LIFETIME);
            send(self.client.put(url).header("content-length", 0))
                .await?
                .success()?;
        }
        Ok(())
    }

    async fn invoke(&mut self, op: &WorkloadOp) -> ClientResult<Value> {
        let object = format!("{}/{}", self.prefix, op.key);
        match op.call {
            Call::Read => {
                let url = self
                    .bucket
                    .get_object(Some(&self.credentials), &object)
                    .sign(SIGNATURE_LIFETIME);
                let reply = send(self.client.get(url)).await?;
                match reply.status == StatusCode::NOT_FOUND && reply.body.contains("NoSuchKey") {
                    true => Ok(Value::Null),
                    false => Ok(op.codec.decode(reply.success()?)),
                }
            }
            Call::Write(value) => self.put(&object, op.codec.encode(value)).await,
            Call::Insert(value) => {
                self.put(&format!("{object}/{value}"), op.codec.encode(value))
                    .await
            }
            Call::ReadSet => {
                Ok(ValueCodec::Fixed(0).decode_list(self.list(&format!("{object}/")).await?))
            }
            _ => unsupported(op),
        }
    }
}
