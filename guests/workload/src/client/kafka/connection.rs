//! One connection to a broker: framing, the choice of versions, and error codes.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiVersionsRequest, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::client::{ClientError, ClientResult, plain_address};
use crate::config::WorkloadConfig;

const MAX_RESPONSE_BYTES: u32 = 32 << 20;

pub struct BrokerConnection {
    socket: TcpStream,
    /// The broker's newest version of each request.
    versions: BTreeMap<i16, i16>,
    correlation_id: i32,
}

/// Turns an error code into an unknown outcome.
pub fn check(what: &str, code: i16) -> ClientResult<()> {
    match ResponseError::try_from_code(code) {
        None => Ok(()),
        Some(error) => Err(ClientError::unknown(format!("{what}: {error}"))),
    }
}

impl BrokerConnection {
    pub async fn open(config: &WorkloadConfig, authority: &str) -> ClientResult<Self> {
        let socket = TcpStream::connect(plain_address(config, authority).await?).await?;
        socket.set_nodelay(true)?;
        let mut connection = Self {
            socket,
            versions: BTreeMap::new(),
            correlation_id: 0,
        };
        let response = connection
            .exchange(&ApiVersionsRequest::default(), 0)
            .await?;
        check("ApiVersions", response.error_code)?;
        let versions = response.api_keys.iter();
        connection.versions = versions.map(|api| (api.api_key, api.max_version)).collect();
        Ok(connection)
    }

    /// Sends a request in the broker's newest version up to `newest`, the last for which its fields suffice.
    pub async fn call<R: Request>(
        &mut self,
        request: &R,
        newest: i16,
    ) -> ClientResult<R::Response> {
        let supported = self.versions.get(&R::KEY).copied();
        let supported = supported.ok_or_else(|| {
            ClientError::rejected(format!("the broker lacks the API with key {}", R::KEY))
        })?;
        self.exchange(request, newest.min(supported)).await
    }

    async fn exchange<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> ClientResult<R::Response> {
        self.correlation_id += 1;
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(StrBytes::from_static_str("chaosrun")));
        let mut frame = BytesMut::zeroed(4);
        header
            .encode(&mut frame, R::header_version(version))
            .and_then(|()| request.encode(&mut frame, version))
            .map_err(ClientError::aborted)?;
        let length = u32::try_from(frame.len() - 4)?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        self.socket.write_all(&frame).await?;

        let length = self.socket.read_u32().await?;
        if length > MAX_RESPONSE_BYTES {
            return Err(ClientError::unknown(format!(
                "a response has {length} bytes; does the broker expect TLS?"
            )));
        }
        let mut frame = vec![0; length as usize];
        self.socket.read_exact(&mut frame).await?;
        let mut frame = Bytes::from(frame);
        let header = ResponseHeader::decode(&mut frame, R::Response::header_version(version))
            .map_err(ClientError::unknown)?;
        if header.correlation_id != self.correlation_id {
            return Err(ClientError::unknown(
                "the response belongs to another request",
            ));
        }
        R::Response::decode(&mut frame, version).map_err(ClientError::unknown)
    }
}
