//! Serves the requests of `cluster.kdl` from a [`Registers`].

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Json, Redirect, Response};
use axum::routing::post;
use serde_json::{Value, json};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Replicated registers. Every error is an unknown outcome.
pub trait Registers: Send + Sync + 'static {
    /// The host that must get the requests instead, if the library does not forward them.
    fn leader_elsewhere(&self) -> Option<String> {
        None
    }

    fn read(&self, key: &str) -> impl Future<Output = Result<Option<i64>>> + Send;

    fn write(&self, key: &str, value: i64) -> impl Future<Output = Result<()>> + Send;

    fn compare_and_set(
        &self,
        _key: &str,
        _old: i64,
        _new: i64,
    ) -> impl Future<Output = Result<bool>> + Send {
        async { Err("the library has no compare-and-set".into()) }
    }
}

/// Prints the library's warnings, or what `RUST_LOG` selects.
pub fn init_logging() {
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "warn".to_owned());
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .without_time()
        .init();
}

async fn perform(
    store: &impl Registers,
    operation: &str,
    key: &str,
    argument: &Value,
) -> Result<Value> {
    let number = |value: &Value| value.as_i64().ok_or("the argument is not a number");
    Ok(match operation {
        "read" => json!(store.read(key).await?),
        "write" => json!(store.write(key, number(argument)?).await?),
        "cas" => json!(
            store
                .compare_and_set(key, number(&argument[0])?, number(&argument[1])?)
                .await?
        ),
        _ => return Err(format!("unknown operation `{operation}`").into()),
    })
}

async fn handle<R: Registers>(
    State(store): State<Arc<R>>,
    Path((operation, key)): Path<(String, String)>,
    uri: Uri,
    body: String,
) -> Response {
    if let Some(host) = store.leader_elsewhere() {
        return Redirect::temporary(&format!("http://{host}{}", uri.path())).into_response();
    }
    let argument = serde_json::from_str(&body).unwrap_or_default();
    match perform(&*store, &operation, &key, &argument).await {
        Ok(value) => Json(json!({ "value": value })).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

pub async fn serve<R: Registers>(store: R) -> Result<()> {
    let routes = Router::new().route("/{operation}/{key}", post(handle::<R>));
    let listener = tokio::net::TcpListener::bind("0.0.0.0:80").await?;
    Ok(axum::serve(listener, routes.with_state(Arc::new(store))).await?)
}
