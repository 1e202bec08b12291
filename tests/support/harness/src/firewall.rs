//! The rules of a stateful firewall in front of a node, which tell callers from answers.

/// One of the two ports of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// The API.
    Http,
    /// The port for the other members.
    Peer,
}

/// What a blocked caller gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// A reset.
    Refuse,
    /// Nothing.
    Drop,
}

/// Which connections a rule applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connections {
    /// Those that are open go on working.
    New,
    /// The firewall has also forgotten those that are open.
    All,
}

/// Blocks the connections that one node opens to another. Those of the other direction pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block {
    /// The port that is closed.
    pub port: Port,
    /// How it is closed.
    pub verdict: Verdict,
    /// For which connections.
    pub connections: Connections,
}

impl Block {
    /// The input of `nft` that adds the rule.
    pub(crate) fn script(self, caller: std::net::Ipv4Addr, port: u16) -> String {
        let packets = match self.connections {
            Connections::New => "tcp flags & (syn | ack) == syn",
            Connections::All => "",
        };
        let verdict = match self.verdict {
            Verdict::Refuse => "reject with tcp reset",
            Verdict::Drop => "drop",
        };
        format!(
            "add table ip firewall\n\
             add chain ip firewall input {{ type filter hook input priority 0; }}\n\
             add rule ip firewall input ip saddr {caller} tcp dport {port} {packets} {verdict}\n"
        )
    }
}
