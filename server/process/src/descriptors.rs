//! Raises the limit on open file descriptors, of which a server needs one for each connection.

use crate::platform;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit as far as it goes and returns it; `None` if unlimited. A server calls this
/// before it accepts connections.
pub fn raise_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let wanted = platform::descriptors_max(&limit);
    let raised = Rlimit { current: wanted, maximum: limit.maximum };
    if setrlimit(Resource::Nofile, raised).is_ok() { wanted } else { limit.current }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_as_high_as_it_may_be() {
        assert_eq!(raise_limit(), getrlimit(Resource::Nofile).maximum);
        assert_eq!(raise_limit(), getrlimit(Resource::Nofile).current);
    }
}
