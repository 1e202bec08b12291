//! One HTTP/1.1 keep-alive connection, by hyper.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::http::request::Builder;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

#[derive(Debug)]
pub(crate) struct Connection(SendRequest<Full<Bytes>>, Option<HeaderValue>);

impl Connection {
    pub(crate) async fn open(addr: SocketAddr) -> anyhow::Result<Self> {
        let stream =
            TcpStream::connect(addr).await.with_context(|| format!("connect to {addr}"))?;
        stream.set_nodelay(true)?;
        Self::over(stream, None).await
    }

    /// Sends `authorization` with every request.
    pub(crate) async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        authorization: Option<HeaderValue>,
    ) -> anyhow::Result<Self> {
        let (sender, driver) = handshake(TokioIo::new(stream)).await?;
        // It ends with the sender, and the next request reports its failure.
        tokio::spawn(driver);
        Ok(Self(sender, authorization))
    }

    /// Posts JSON and parses the answer.
    pub(crate) async fn call<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &impl Serialize,
    ) -> anyhow::Result<T> {
        let answer = self.post(path, serde_json::to_vec(body)?.into()).await?;
        serde_json::from_slice(&answer)
            .with_context(|| format!("{path} answered {}", String::from_utf8_lossy(&answer)))
    }

    pub(crate) async fn post(&mut self, path: &str, json: Bytes) -> anyhow::Result<Bytes> {
        let head =
            Request::post(path).header(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok(self.send(head, json).await?.into_body())
    }

    /// Gets a path, which must be encoded already.
    pub(crate) async fn get(&mut self, path: &str) -> anyhow::Result<Bytes> {
        Ok(self.send(Request::get(path), Bytes::new()).await?.into_body())
    }

    /// Reads the whole response. Any status but a success is an error.
    pub(crate) async fn send(
        &mut self,
        head: Builder,
        body: Bytes,
    ) -> anyhow::Result<Response<Bytes>> {
        let answer = self.exchange(head, body).await?;
        ensure!(
            answer.status().is_success(),
            "{}: {}",
            answer.status(),
            String::from_utf8_lossy(answer.body())
        );
        Ok(answer)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    pub(crate) async fn exchange(
        &mut self,
        head: Builder,
        body: Bytes,
    ) -> anyhow::Result<Response<Bytes>> {
        let mut request =
            head.header(HOST, HeaderValue::from_static("localhost")).body(body.into())?;
        request.headers_mut().extend(self.1.clone().map(|value| (AUTHORIZATION, value)));
        self.0.ready().await?;
        let (head, body) = self.0.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        Ok(Response::from_parts(head, body))
    }
}
