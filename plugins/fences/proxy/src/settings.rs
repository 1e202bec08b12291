//! Settings and limits. The defaults suit a small machine.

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
    /// Replaces the URL in the name of the proxy's lock.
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
    /// Whether each token passes only once.
    pub strict: bool,
    /// Time-outs and size limits.
    pub limits: Limits,
}

/// Each row has a limit's name, type and default, and what gives it a unit for the metrics.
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
    /// How long a write without a complete answer counts as in flight after its connection ended.
    upstream_settle: Duration = Duration::from_secs(30), Bound::Time;
    /// How long a connection to the upstream is kept for the next request. Shorter than the
    /// upstream keeps it: a write that meets a closing connection has an unknown outcome.
    upstream_idle: Duration = Duration::from_secs(3), Bound::Time;
    /// How long a newer write waits for older ones.
    wait_max: Duration = Duration::from_secs(30), Bound::Time;
    /// How many requests may wait for older writes.
    waiting_max: usize = 10_000, Bound::Count;
    /// How many resources have a highest token of their own.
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
    /// The TTL of the proxy's own lock.
    lock_ttl: Duration = Duration::from_secs(10), Bound::Time;
}

/// One bound, with its unit.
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

    /// How long a stopped proxy's writes may stay in flight: the upstream may take its whole
    /// time-out, or the settle time.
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
