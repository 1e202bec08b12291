//! The fence proxy's settings and limits. The default limits suit a small machine.
//!
//! The *upstream* is the HTTP storage behind the proxy. The *head* of a message is its first line
//! and its headers.

use crate::rules::Rules;
use crate::target::Target;
use rustls::RootCertStore;
use std::net::SocketAddr;
use std::time::Duration;

const LOCK_TTL_MIN: Duration = Duration::from_secs(1);
/// The upper bound of every configured time.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// hyper's minimum buffer size.
const HEAD_BYTES_MIN: usize = 8 * 1024;

/// The proxy's configuration.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The storage behind the proxy.
    pub upstream: Target,
    /// The upstream's name in the proxy's own lock, instead of its URL. Proxies that reach the same
    /// storage under different URLs need the same name, so that only one of them can run.
    pub upstream_name: Option<String>,
    /// The upstream's certificate authorities, instead of the system's.
    pub upstream_ca: Option<RootCertStore>,
    /// The address for clients.
    pub listen: SocketAddr,
    /// The address for health and metrics.
    pub ops_listen: Option<SocketAddr>,
    /// What counts as a write, and what is protected.
    pub rules: Rules,
    /// Whether new tokens are verified with the service.
    pub check_tokens: bool,
    /// Whether each token may be used for only one write.
    pub strict: bool,
    /// Time-outs and size limits.
    pub limits: Limits,
}

/// Defines `Limits` from one row per limit: its name, its type, its default, and the variant of
/// `Bound` that gives its unit in the metrics.
macro_rules! limits {
    ($($(#[$doc:meta])+ $name:ident: $type:ty = $default:expr, $unit:path;)+) => {
        /// Time-outs and size limits.
        #[derive(Debug, Clone)]
        pub struct Limits {
            $($(#[$doc])+ pub $name: $type,)+
        }

        impl Default for Limits {
            fn default() -> Self {
                Self { $($name: $default,)+ }
            }
        }

        impl Limits {
            /// The limits by name, for the metrics.
            pub(crate) fn bounds(&self) -> Vec<(&'static str, Bound)> {
                vec![$((stringify!($name), $unit(self.$name)),)+]
            }
        }
    };
}

limits! {
    /// How long connecting to the upstream may take, TLS included.
    connect_timeout: Duration = Duration::from_secs(5), Bound::Time;
    /// How long the upstream may stall, reading or responding.
    upstream_timeout: Duration = Duration::from_secs(60), Bound::Time;
    /// How long a write that got no complete response still counts as in flight after its
    /// connection ended. The upstream may still be executing it, so newer tokens wait meanwhile.
    upstream_settle: Duration = Duration::from_secs(30), Bound::Time;
    /// How long an idle connection to the upstream is kept for the next request. It should be
    /// shorter than the upstream's own keep-alive timeout, because a write that is sent just as the
    /// upstream closes the connection has an unknown outcome.
    upstream_idle: Duration = Duration::from_secs(3), Bound::Time;
    /// How long a request with a newer token waits for the writes with older tokens to end.
    wait_max: Duration = Duration::from_secs(30), Bound::Time;
    /// How many requests may wait for older writes.
    waiting_max: usize = 10_000, Bound::Count;
    /// How many resources have a highest token of their own. Beyond this number, the resources with
    /// the lowest tokens share one minimum token.
    resources_max: u64 = 1_000_000, Bound::Rows;
    /// How long one write may take in all.
    write_max: Duration = Duration::from_secs(600), Bound::Time;
    /// How many clients are connected at a time; more wait to be accepted.
    connections_max: usize = 10_000, Bound::Count;
    /// How large the head of a request or an answer may be, in bytes.
    head_max: usize = 64 * 1024, Bound::Bytes;
    /// How long a client may take for a head, and how long it may leave a connection unused.
    head_timeout: Duration = Duration::from_secs(30), Bound::Time;
    /// How long a client may stall, sending or reading.
    client_timeout: Duration = Duration::from_secs(30), Bound::Time;
    /// How many token checks may run at once.
    checks_max: usize = 64, Bound::Count;
    /// How long a token check may take.
    check_timeout: Duration = Duration::from_secs(5), Bound::Time;
    /// How long a stop waits for requests in flight.
    drain: Duration = Duration::from_secs(25), Bound::Time;
    /// The TTL of the proxy's own lock, which makes it the only proxy of its upstream.
    lock_ttl: Duration = Duration::from_secs(10), Bound::Time;
}

/// The value of one limit, with its unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bound {
    Time(Duration),
    Bytes(usize),
    Count(usize),
    Rows(u64),
}

impl Limits {
    /// Refuses values out of range. The error names the flag.
    pub fn check(&self) -> Result<(), String> {
        let named = [
            ("--upstream-timeout", self.upstream_timeout),
            ("--connect-timeout", self.connect_timeout),
            ("--wait-max", self.wait_max),
            ("--write-max", self.write_max),
            ("--head-timeout", self.head_timeout),
            ("--client-timeout", self.client_timeout),
            ("--check-timeout", self.check_timeout),
        ];
        if let Some((name, _)) = named.iter().find(|(_, time)| time.is_zero()) {
            return Err(format!("{name}: the duration must be greater than zero"));
        }
        if self.lock_ttl < LOCK_TTL_MIN {
            return Err("--lock-ttl: the TTL must be at least 1s, so that the proxy has time to \
                        abort writes in flight before its own lock expires"
                .to_owned());
        }
        let others = [
            ("--upstream-settle", self.upstream_settle),
            ("--upstream-idle", self.upstream_idle),
            ("--drain", self.drain),
            ("--lock-ttl", self.lock_ttl),
        ];
        let mut all = named.iter().chain(&others);
        if let Some((name, _)) = all.find(|(_, time)| *time > TIME_MAX) {
            return Err(format!("{name}: the duration must not be longer than a day"));
        }
        if self.head_max < HEAD_BYTES_MIN {
            return Err(format!(
                "--head-max: the limit on the size of HTTP headers must be at least \
                 {HEAD_BYTES_MIN} bytes"
            ));
        }
        Ok(())
    }

    /// How long a proxy's writes may go on in the upstream after that proxy has died. The upstream
    /// may work on a write for its whole timeout, or for the settle time after the connection
    /// broke.
    pub(crate) fn takeover_settle(&self) -> Duration {
        self.upstream_settle.max(self.upstream_timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(change: impl FnOnce(&mut Limits)) -> String {
        let mut limits = Limits::default();
        change(&mut limits);
        limits.check().expect_err("refused")
    }

    #[test]
    fn what_makes_no_sense_is_named() {
        assert_eq!(Limits::default().check(), Ok(()));
        let long = TIME_MAX + Duration::from_millis(1);
        assert!(refused(|limits| limits.wait_max = long).starts_with("--wait-max: "));
        assert!(refused(|limits| limits.drain = long).starts_with("--drain: "));
        assert!(refused(|limits| limits.write_max = Duration::ZERO).starts_with("--write-max: "));
        assert!(refused(|limits| limits.head_max = 8191).starts_with("--head-max: "));
        assert_eq!(Limits { head_max: 8192, ..Limits::default() }.check(), Ok(()));
    }
}
