//! The address of the upstream, the HTTP storage behind the proxy.
//!
//! The address is normalised, because it becomes the name of the lock that allows only one proxy
//! per upstream. If `http://127.1` and `http://127.0.0.1:80` gave different names, two proxies
//! could serve the same storage, and each would see only some of the fencing tokens.

use hyper::Uri;
use std::fmt;
use url::{Host, Url};

/// The upstream's scheme, host and port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    uri: Uri,
    host: String,
    port: u16,
    tls: bool,
}

impl Target {
    /// Parses `http://HOST[:PORT]` or `https://HOST[:PORT]`.
    ///
    /// A URL with a path is refused. The proxy would have to rewrite that prefix in `Destination`
    /// and `Location` headers too, which would open ways around the `--protect` patterns.
    pub fn parse(url: &str) -> Result<Self, String> {
        let refused = |why: &str| Err(format!("`{url}` {why}"));
        let Ok(uri) = url.parse::<Uri>() else { return refused("is not a URL") };
        let tls = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return refused("is not a URL like http://127.0.0.1:8080"),
        };
        let Some(authority) = uri.authority() else { return refused("names no host") };
        if authority.as_str().contains('@') {
            return refused("must not contain a credential, which the proxy does not send");
        }
        if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
            return refused(
                "has a path or a query: give only the scheme, host and port, because the proxy \
                 forwards each request's path unchanged",
            );
        }
        let Some(host) = host(url) else { return refused("names no host") };
        let port = match authority.port() {
            Some(port) => port.as_u16(),
            None if authority.as_str().ends_with(':') || authority.host() != authority.as_str() => {
                return refused("has an invalid port");
            }
            None if tls => 443,
            None => 80,
        };
        if port == 0 {
            return refused("has an invalid port");
        }
        // Connect to the normalised address, so that the lock's name and the connection cannot
        // refer to different servers.
        let scheme = if tls { "https" } else { "http" };
        let Ok(uri) = format!("{scheme}://{host}:{port}/").parse() else {
            return refused("names no host");
        };
        Ok(Self { uri, host, port, tls })
    }

    /// The URI to connect to.
    #[must_use]
    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    /// The `Host` for requests that have none.
    #[must_use]
    pub fn authority(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// Whether it uses TLS.
    #[must_use]
    pub fn tls(&self) -> bool {
        self.tls
    }
}

/// Normalises the host: numeric forms and IPv4-mapped addresses become plain addresses.
fn host(url: &str) -> Option<String> {
    let host = match Url::parse(url).ok()?.host()?.to_owned() {
        Host::Domain(name) => name.trim_end_matches('.').to_ascii_lowercase(),
        Host::Ipv4(address) => address.to_string(),
        Host::Ipv6(address) => match address.to_ipv4_mapped() {
            Some(address) => address.to_string(),
            None => format!("[{address}]"),
        },
    };
    Some(host).filter(|host| !host.is_empty())
}

/// Prints the normalised URL, always with its port.
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "https" } else { "http" };
        write!(f, "{scheme}://{}:{}", self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_upstream_has_one_name() {
        for (url, name) in [
            ("http://127.0.0.1:8080", "http://127.0.0.1:8080"),
            ("http://Store.Example", "http://store.example:80"),
            ("http://store.example:80/", "http://store.example:80"),
            ("http://store.example.", "http://store.example:80"),
            ("HTTPS://store.example", "https://store.example:443"),
            ("http://[::1]:8080/", "http://[::1]:8080"),
            ("http://[0:0::0001]:8080", "http://[::1]:8080"),
            ("http://127.1:8080", "http://127.0.0.1:8080"),
            ("http://127.0.0.1.:8080", "http://127.0.0.1:8080"),
            ("http://0x7f000001:8080", "http://127.0.0.1:8080"),
            ("http://0X7F.1:8080", "http://127.0.0.1:8080"),
            ("http://2130706433:8080", "http://127.0.0.1:8080"),
            ("http://0177.0.0.01:8080", "http://127.0.0.1:8080"),
            ("http://[::ffff:127.0.0.1]:8080", "http://127.0.0.1:8080"),
            ("http://[::FFFF:7f00:1]:8080", "http://127.0.0.1:8080"),
            ("http://store_1:80", "http://store_1:80"),
        ] {
            let target = Target::parse(url).expect(url);
            assert_eq!(target.to_string(), name, "{url}");
            assert_eq!(target.uri().to_string(), format!("{name}/"), "{url}");
        }
    }

    #[test]
    fn what_is_no_origin_is_refused() {
        for url in [
            "",
            "store",
            "store:8080",
            "ftp://store",
            "http://",
            "http://user:secret@store",
            "http://store/base",
            "http://store/?q",
            "http://store:",
            "http://store:0",
            "http://1.2.3.4.5",
            "http://256.256.256.256",
            "http://.",
            "http://store:99999",
            "/path",
        ] {
            assert!(Target::parse(url).is_err(), "{url}");
        }
    }
}
