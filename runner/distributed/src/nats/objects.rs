//! Artifacts and large inputs and outputs, in the format of the NATS object store.
//!
//! The client library's implementation would not keep storage bounded: it leaves a tombstone per object and
//! the chunks of interrupted uploads, and deletes by purging. It also needs a consumer per download.

use base64::prelude::{BASE64_URL_SAFE, Engine};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde_json::json;

use super::layout::CampaignLink;
use super::link::{NatsFault, NatsResult};
use crate::wire::{self, BucketObject, JobData};

const MAX_CHUNK: usize = 512 << 10;
/// Room for the fields and headers around inline data.
const ENVELOPE: usize = 1024;

fn upload_name(object: &BucketObject) -> String {
    format!("{}-{}", object.owner, object.nonce)
}

fn owner_of(subject: &str) -> Option<u64> {
    let name = match subject.split_once(".M.") {
        Some((_, encoded)) => String::from_utf8(BASE64_URL_SAFE.decode(encoded).ok()?).ok()?,
        None => subject.split_once(".C.")?.1.into(),
    };
    name.split_once('-')?.0.parse().ok()
}

impl CampaignLink {
    fn chunk_size(&self) -> usize {
        self.link
            .client
            .max_payload()
            .saturating_sub(ENVELOPE)
            .clamp(1, MAX_CHUNK)
    }

    pub fn chunk_subject(&self, object: &BucketObject) -> String {
        format!("$O.{}.C.{}", self.bucket(), upload_name(object))
    }

    /// Uploads one chunk at a time, so that heartbeats get through in between.
    pub async fn put(&self, owner: u64, bytes: &Bytes) -> NatsResult<BucketObject> {
        let mut object = BucketObject {
            owner,
            nonce: wire::random(),
            hash: [0; 32],
            size: bytes.len(),
            first_sequence: 0,
        };
        let mut hasher = blake3::Hasher::new();
        let chunks = bytes.chunks(self.chunk_size());
        for chunk in chunks.clone() {
            hasher.update(chunk);
            let stored = self
                .link
                .store(self.chunk_subject(&object), bytes.slice_ref(chunk))
                .await?;
            if object.first_sequence == 0 {
                object.first_sequence = stored["seq"].as_u64().unwrap_or(1);
            }
        }
        object.hash = hasher.finalize().into();
        let name = format!("{owner}-{}", hasher.finalize());
        let info = json!({
            "name": name,
            "bucket": self.bucket(),
            "nuid": upload_name(&object),
            "size": object.size,
            "chunks": chunks.len(),
        });
        let subject = format!("$O.{}.M.{}", self.bucket(), BASE64_URL_SAFE.encode(name));
        self.link.store(subject, info.to_string().into()).await?;
        Ok(object)
    }

    /// Downloads and verifies an object. Memory grows with what arrives, not with the claimed size.
    pub async fn get(&self, object: &BucketObject, limit: usize) -> NatsResult<Vec<u8>> {
        if object.size > limit {
            return Err(NatsFault::Missing);
        }
        let (mut bytes, mut hasher, mut next) =
            (Vec::new(), blake3::Hasher::new(), object.first_sequence);
        while bytes.len() < object.size {
            let (sequence, chunk) = self
                .link
                .read(&self.bucket_stream(), &self.chunk_subject(object), next)
                .await?;
            if chunk.is_empty() {
                break;
            }
            hasher.update(&chunk);
            bytes.extend_from_slice(&chunk);
            next = sequence.saturating_add(1);
        }
        (hasher.finalize() == object.hash)
            .then_some(bytes)
            .ok_or(NatsFault::Missing)
    }

    pub async fn pack(&self, attempt: u64, bytes: Bytes) -> NatsResult<JobData> {
        if bytes.len() <= self.chunk_size() {
            return Ok(JobData::Inline {
                hash: wire::hash(&bytes),
                bytes,
            });
        }
        self.put(attempt, &bytes).await.map(JobData::Stored)
    }

    pub async fn unpack(&self, data: JobData) -> NatsResult<Bytes> {
        match data {
            JobData::Inline { bytes, hash } if wire::hash(&bytes) == hash => Ok(bytes),
            JobData::Inline { .. } => Err(NatsFault::Missing),
            JobData::Stored(object) => self
                .get(&object, wire::MAX_JOB_BYTES)
                .await
                .map(Bytes::from),
        }
    }

    /// Deletes the objects, complete or not, whose owner no longer needs them.
    pub async fn collect_garbage(&self, is_needed: impl Fn(u64) -> bool) -> NatsResult {
        let bucket = &self.bucket_stream();
        let mut subjects = self.link.subjects(bucket).await?;
        subjects.retain(|subject| !owner_of(subject).is_some_and(&is_needed));
        // What fails is listed again next time.
        let erase = |subject: String| async move { drop(self.link.erase(bucket, &subject).await) };
        stream::iter(subjects).for_each_concurrent(32, erase).await;
        Ok(())
    }
}
