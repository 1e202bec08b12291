//! Looks at the raw bytes of a request's head, for the cases in which actix refuses or mishandles
//! it.
//!
//! - [`RequestLine`] keeps the first line, so that a 400 can say what is wrong with it.
//! - [`is_post_without_length`] detects a request from nginx that actix would refuse.
//! - [`ignore_upgrade`] hides an `Upgrade` header, after which actix would close the connection.

/// How much of a request line is kept for the error message.
const KEPT_MAX: usize = 2 << 10;

/// The first line of the request that is arriving.
#[derive(Debug, Default)]
pub(crate) struct RequestLine(Vec<u8>);

impl RequestLine {
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Takes the next bytes of the head, and keeps those that belong to its first line. Empty lines
    /// before a request are skipped.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        if self.0.ends_with(b"\n") {
            return;
        }
        let bytes = if self.is_empty() { bytes.trim_ascii_start() } else { bytes };
        let bytes = &bytes[..bytes.len().min(KEPT_MAX - self.0.len())];
        self.0.extend(bytes.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Tells the client what to change, if the line shows why the request is malformed.
    pub(crate) fn advice(&self) -> Option<String> {
        if self.0.first() == Some(&leasehold_util::tls::HANDSHAKE) {
            return Some(
                "this node has no --tls-cert, so it does not accept TLS: write http:// instead of \
                 https://"
                    .to_owned(),
            );
        }
        let start = self.0.windows(2).position(|pair| pair == b" /")? + 1;
        let end = self.0.windows(6).rposition(|word| word == b" HTTP/")?;
        let chunk = self.0.get(start..end)?.utf8_chunks().next()?;
        let illegal = |c: char| !c.is_ascii_graphic() || matches!(c, '"' | '<' | '>');
        let (shown, bytes) = match chunk.valid().matches(illegal).next() {
            Some(" ") => ("the space".to_owned(), &b" "[..]),
            Some("\"") => ("`\"`".to_owned(), &b"\""[..]),
            Some(other) => (format!("`{}`", other.escape_debug()), other.as_bytes()),
            None => {
                let byte = chunk.invalid().first()?;
                return Some(format!(
                    "the URL has the raw byte 0x{byte:02X}: write it as percent-encoded UTF-8"
                ));
            }
        };
        let encoded: Vec<_> = bytes.iter().map(|byte| format!("%{byte:02X}")).collect();
        Some(format!("the URL is not valid: percent-encode {shown} as {}", encoded.concat()))
    }
}

/// Whether `bytes` are exactly the head of an HTTP/1.0 POST without `Content-Length`. Actix refuses
/// such a request, so the caller adds the header.
///
/// nginx sends every POST without a body, such as the keep-alive of a lease, in this form. It sends
/// the head in one write on a new connection, so only a connection's first read is checked.
pub(crate) fn is_post_without_length(bytes: &[u8]) -> bool {
    let Some(head) = bytes.strip_suffix(b"\n\r\n") else { return false };
    let mut lines = head.split(|byte| *byte == b'\n');
    let is_other_header = |line: &[u8]| {
        let colon = line.iter().position(|byte| *byte == b':');
        colon.is_some_and(|colon| !line[..colon].eq_ignore_ascii_case(b"content-length"))
    };
    lines.next().is_some_and(|line| line.starts_with(b"POST ") && line.ends_with(b" HTTP/1.0\r"))
        && lines.all(is_other_header)
}

/// Overwrites an offer to upgrade the protocol, in the head with which `bytes` begin. The word
/// `upgrade` becomes `ignored`, which has the same length.
///
/// Java's `HttpClient` offers h2c with every request, and a server may ignore that (RFC 9110, 7.8).
/// But actix would close the connection after the response, and no handler can prevent that.
pub(crate) fn ignore_upgrade(bytes: &mut [u8]) {
    let lines = bytes.split_mut(|byte| *byte == b'\n');
    for line in lines.take_while(|line| !line.trim_ascii().is_empty()) {
        let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
        if name.eq_ignore_ascii_case(b"connection") || name.eq_ignore_ascii_case(b"upgrade") {
            let words = line.split_mut(|byte| b":, \t\r".contains(byte));
            for word in words.filter(|word| word.eq_ignore_ascii_case(b"upgrade")) {
                word.copy_from_slice(b"ignored");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_is_overwritten_in_its_two_headers_and_nowhere_else() {
        let request = |word: &str| {
            format!(
                "POST /upgrade HTTP/1.1\r\nConnection: {word}, HTTP2-Settings\r\n{word}: h2c\r\n\
                 Idempotency-Key: upgrade\r\n\r\nConnection: upgrade\r\n"
            )
        };
        let mut bytes = request("Upgrade").into_bytes();
        ignore_upgrade(&mut bytes);
        assert_eq!(String::from_utf8_lossy(&bytes), request("ignored"));
    }

    #[test]
    fn a_line_is_put_together_from_pieces_and_bounded() {
        let mut line = RequestLine::default();
        line.push(b"\r\n");
        assert!(line.is_empty());
        "GET /é HTTP/1.1\r\nX: / HTTP/\r\n".bytes().for_each(|byte| line.push(&[byte]));
        assert!(line.advice().expect("it has advice").ends_with("`é` as %C3%A9"));
        line.clear();
        (0..3).for_each(|_| line.push(&[b'x'; KEPT_MAX - 1]));
        assert_eq!((line.0.len(), line.advice()), (KEPT_MAX, None));
    }

    #[test]
    fn only_a_whole_head_without_a_length_is_repaired() {
        for (bytes, repaired) in [
            ("POST /a HTTP/1.0\r\nHost: a\r\n\r\n", true),
            ("POST /a HTTP/1.0\r\n\r\n", true),
            ("POST /a HTTP/1.0\r\ncontent-LENGTH: 2\r\n\r\n", false),
            ("POST /a HTTP/1.0\r\nHost: a\r\n\r\n{\"to\":2}\r\n\r\n", false),
            ("POST /a HTTP/1.0\r\nHost: a\r\n", false),
            ("POST /a HTTP/1.1\r\nHost: a\r\n\r\n", false),
        ] {
            assert_eq!(is_post_without_length(bytes.as_bytes()), repaired, "{bytes:?}");
        }
    }
}
