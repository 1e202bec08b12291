//! Reads a request's body within limits of size and time, and checks that its content type can be
//! read as JSON.

use actix_web::error::PayloadError;
use actix_web::http::header::{self, HeaderMap};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use leasehold_convert::ApiError;
use leasehold_wire::api::{Code, Problem};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The body of a request as it arrives.
pub(crate) trait Chunks: Stream<Item = Result<Bytes, PayloadError>> + Unpin {}

impl<S: Stream<Item = Result<Bytes, PayloadError>> + Unpin> Chunks for S {}

const READ_TYPES: &str = "application/json; charset=utf-8";

/// The content types that are read as JSON. Apart from JSON itself, they are the defaults of common
/// HTTP clients: `curl -d` and PHP send the type of a form, `fetch` sends text, and aiohttp sends
/// bytes. The content type is therefore no defence against cross-site requests. The module
/// `browser` provides that.
const TYPES: [&str; 4] = [
    "application/json",
    "application/x-www-form-urlencoded",
    "text/plain",
    "application/octet-stream",
];

/// Accepts no content type, or one of [`TYPES`] in UTF-8.
pub(crate) fn check_type(headers: &HeaderMap) -> Result<(), ApiError> {
    if headers.contains_key(header::CONTENT_ENCODING) {
        return Err(unsupported("Content-Encoding is not supported: send the body uncompressed"));
    }
    let Some(value) = headers.get(header::CONTENT_TYPE) else { return Ok(()) };
    // The exact comparison is only a fast path, which saves parsing the usual values.
    if TYPES.iter().any(|known| value.as_bytes() == known.as_bytes())
        || value.to_str().is_ok_and(is_json)
    {
        return Ok(());
    }
    Err(unsupported(
        "the request's Content-Type header is not supported: send the body as JSON in UTF-8, with \
         `Content-Type: application/json`",
    ))
}

fn is_json(value: &str) -> bool {
    let mut parts = value.split(';').map(str::trim);
    let essence = parts.next().unwrap_or_default();
    let is_known = TYPES.iter().any(|known| essence.eq_ignore_ascii_case(known));
    is_known && parts.all(|part| part.is_empty() || is_utf8(part))
}

fn is_utf8(parameter: &str) -> bool {
    let Some((name, value)) = parameter.split_once('=') else { return false };
    name.eq_ignore_ascii_case("charset")
        && ["utf-8", "utf8"].iter().any(|utf8| value.trim_matches('"').eq_ignore_ascii_case(utf8))
}

fn unsupported(detail: &'static str) -> ApiError {
    let mut problem = Problem::new(415, Code::UnsupportedMediaType, detail);
    problem.expected = Some(READ_TYPES.into());
    problem.into()
}

/// The value of `Content-Length`.
pub(crate) fn announced(headers: &HeaderMap) -> Option<usize> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// The whole body, if it has at most `size_max` bytes and arrives within `timeout`.
pub(crate) async fn read(
    headers: &HeaderMap,
    payload: &mut impl Chunks,
    size_max: usize,
    timeout: Duration,
) -> Result<Bytes, ApiError> {
    // The body stays unread, so the connection is closed after the refusal.
    if announced(headers).is_some_and(|size| size > size_max) {
        return Err(too_large(size_max));
    }
    // Nearly every body is a single chunk that has arrived by the second poll. To make that case
    // cheap, the first chunk is not copied, and the timer is created only if the body is still
    // incomplete after the second poll.
    let (mut first, mut rest) = (Bytes::new(), Vec::new());
    let (mut polled, mut timer) = (false, None);
    std::future::poll_fn(|cx| {
        // Actix polls the handler after every chunk that it passes on, so the first poll needs no
        // waker. A real waker would only cause a needless second poll of the connection.
        let reading = &mut Context::from_waker(if polled { cx.waker() } else { Waker::noop() });
        while let Poll::Ready(next) = payload.poll_next_unpin(reading) {
            let Some(chunk) = next else { return Poll::Ready(Ok(())) };
            let chunk = chunk.map_err(|cause| broken(&cause))?;
            if first.len() + rest.len() + chunk.len() > size_max {
                return Poll::Ready(Err(too_large(size_max)));
            }
            if first.is_empty() {
                first = chunk;
            } else {
                rest.extend_from_slice(&chunk);
            }
        }
        if !std::mem::replace(&mut polled, true) {
            return Poll::Pending;
        }
        let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
        timer.as_mut().poll(cx).map(|()| Err(timed_out(timeout)))
    })
    .await?;
    Ok(if rest.is_empty() { first } else { [&first[..], &rest[..]].concat().into() })
}

pub(crate) fn too_large(size_max: usize) -> ApiError {
    let mut problem = Problem::new(
        413,
        Code::TooLarge,
        format!("the request body exceeds the limit of {size_max} bytes"),
    );
    problem.max = Some(size_max as u64);
    problem.into()
}

fn timed_out(timeout: Duration) -> ApiError {
    let ms = timeout.as_millis();
    let detail = format!("the request body did not arrive within {ms} ms; nothing was done");
    Problem::new(408, Code::RequestTimeout, detail).into()
}

fn broken(cause: &PayloadError) -> ApiError {
    let detail = match cause {
        PayloadError::Incomplete(_) => {
            "the request body ended early, or its chunked encoding is malformed"
        }
        _ => "the request body could not be read",
    };
    Problem::new(400, Code::InvalidRequest, detail).into()
}

/// Reads and drops the small body of a refused request, as far as it has already arrived.
///
/// Actix closes a connection whose request body is left unread. In an overload, the reconnects of
/// all refused clients would add to the load.
pub(crate) async fn discard(payload: &mut impl Chunks, headers: &HeaderMap, size_max: usize) {
    if announced(headers).is_none_or(|size| size > size_max) {
        return;
    }
    // Yield once, so that the connection delivers what it has already received.
    let mut looked = false;
    std::future::poll_fn(|cx| {
        loop {
            match payload.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(_))) => {}
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending if looked => return Poll::Ready(()),
                Poll::Pending => {
                    looked = true;
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
            }
        }
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::dev::Payload;
    use actix_web::http::header::HeaderValue;
    use actix_web::test::TestRequest;
    use futures_util::{FutureExt as _, stream};

    type BoxedPayloadStream = stream::LocalBoxStream<'static, Result<Bytes, PayloadError>>;

    fn typed(value: &'static str) -> Result<(), ApiError> {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(value));
        check_type(&headers)
    }

    async fn read_of(body: &'static [u8], size_max: usize) -> Result<Bytes, ApiError> {
        let (http, mut payload) = TestRequest::post().set_payload(body).to_http_parts();
        read(http.headers(), &mut payload, size_max, Duration::from_secs(1)).await
    }

    #[actix_web::test]
    async fn a_body_within_its_limit_is_read_whole() {
        assert_eq!(read_of(b"{}", 2).await.expect("fits"), "{}");
        assert_eq!(read_of(b"", 0).await.expect("fits"), "");
    }

    #[actix_web::test]
    async fn a_larger_one_is_refused_with_the_limit() {
        let problem = read_of(b"{ }", 2).await.expect_err("too large").problem;
        assert_eq!((problem.status, problem.max), (413, Some(2)));
        let (http, mut payload) =
            TestRequest::post().insert_header(("content-length", "3")).to_http_parts();
        let refused = read(http.headers(), &mut payload, 2, Duration::from_secs(1)).await;
        assert_eq!(refused.expect_err("announced").problem.code, Code::TooLarge);
    }

    #[actix_web::test]
    async fn chunks_are_put_together_and_counted() {
        let chunks = || {
            let parts = ["{\"a\"", ":", "1}"].map(|part| Ok(Bytes::from_static(part.as_bytes())));
            Payload::from(Box::pin(stream::iter(parts)) as BoxedPayloadStream)
        };
        let whole = read(&HeaderMap::new(), &mut chunks(), 7, Duration::from_secs(1)).await;
        assert_eq!(whole.expect("fits"), "{\"a\":1}");
        let refused = read(&HeaderMap::new(), &mut chunks(), 6, Duration::from_secs(1)).await;
        assert_eq!(refused.expect_err("one too many").problem.status, 413);
    }

    #[actix_web::test]
    async fn a_body_that_does_not_come_is_not_waited_for() {
        let mut never = Payload::from(Box::pin(stream::pending()) as BoxedPayloadStream);
        let headers = HeaderMap::new();
        let mut reading = Box::pin(read(&headers, &mut never, 9, Duration::from_millis(5)));
        // The second poll starts the timer.
        assert!((&mut reading).now_or_never().is_none());
        assert_eq!(reading.await.expect_err("late").problem.code, Code::RequestTimeout);
    }

    #[test]
    fn what_is_read_as_json() {
        assert!(check_type(&HeaderMap::new()).is_ok());
        for value in [
            "application/json",
            "application/json; charset=utf-8",
            "Application/JSON;charset=\"UTF-8\"",
            "application/x-www-form-urlencoded",
            "text/plain;charset=UTF-8",
            "application/octet-stream",
        ] {
            assert!(typed(value).is_ok(), "{value}");
        }
    }

    #[test]
    fn what_is_not() {
        for value in [
            "text/plain; charset=utf-16",
            "text/json",
            "application/jsonx",
            "application/json; charset=latin-1",
            "application/json; boundary=x",
            "multipart/form-data; boundary=x",
            "",
        ] {
            assert_eq!(typed(value).expect_err(value).problem.status, 415);
        }
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        assert_eq!(check_type(&headers).expect_err("encoded").problem.status, 415);
    }
}
