//! The user's adapter, which `chaosrun-guest adapter` serves over TCP.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::{ClientError, ClientResult, ConnectTarget, DatabaseClient, ServerHealth, custom_check};
use crate::operation::WorkloadOp;
use crate::value::unquote;

pub struct AdapterClient {
    target: ConnectTarget,
    socket: BufReader<TcpStream>,
}

impl AdapterClient {
    async fn exchange(&mut self, request: Value) -> ClientResult<Value> {
        self.socket
            .write_all(format!("{request}\n").as_bytes())
            .await?;
        let mut line = String::new();
        if self.socket.read_line(&mut line).await? == 0 {
            return Err(ClientError::unknown("the adapter closed the connection"));
        }
        let mut reply: Value = serde_json::from_str(&line)?;
        let why = reply["error"]
            .as_str()
            .unwrap_or("the adapter gave no `error`");
        match reply["type"].as_str() {
            Some("ok") => Ok(unquote(reply["value"].take())),
            Some("fail") => Err(ClientError::rejected(why)),
            _ => Err(ClientError::unknown(why)),
        }
    }
}

impl DatabaseClient for AdapterClient {
    const STARTS_PROCESS: bool = true;

    async fn connect(target: ConnectTarget) -> ClientResult<Self> {
        let mut socket = TcpStream::connect(target.server().authority()).await?;
        socket.set_nodelay(true)?;
        let greeting = format!("{} {}\n", target.worker, target.server().node);
        socket.write_all(greeting.as_bytes()).await?;
        Ok(Self {
            target,
            socket: BufReader::new(socket),
        })
    }

    async fn set_up(&mut self) -> ClientResult<()> {
        let balances = self.target.config.balances();
        let request = json!({ "f": "setup", "key": null, "value": balances, "padding": 0 });
        self.exchange(request).await.map(drop)
    }

    async fn invoke(&mut self, op: &WorkloadOp) -> ClientResult<Value> {
        let (f, key) = (op.name(), op.history_key());
        let mut request =
            json!({ "f": f, "key": key, "value": op.argument(), "padding": op.padding() });
        if self.target.config.wide_data {
            request["choice"] = op.choice.into();
        }
        self.exchange(request).await
    }

    async fn maintain(&mut self, action: &str, choice: u64) -> ClientResult<String> {
        let effect = self
            .exchange(json!({ "f": action, "key": null, "value": choice, "padding": 0 }))
            .await?;
        Ok(effect.as_str().unwrap_or("done").to_owned())
    }

    async fn check(&mut self) -> ClientResult<ServerHealth> {
        custom_check(self.maintain("check", 0).await)
    }
}
