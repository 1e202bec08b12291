//! Commands that run for long say when their service is gone, and when it is back.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use leasehold_harness::process::client_of;
use leasehold_harness::{Server, ask, free_ports};

use crate::LEASEHOLD;

#[test]
fn a_watch_and_both_kinds_of_wait_say_so() {
    let mut server = Server::builder(LEASEHOLD).flag("--listen", free_ports(1)[0]).start();
    server.client().acquire(&ask("r", "holder", 3_600_000)).token();
    let lines = ["watch", "acquire r --wait 1h", "exec -r r --wait 1h -- true"];
    let mut children = lines.map(|line| {
        let mut command = client_of(LEASEHOLD, &server);
        command.args(line.split(' ')).stdout(Stdio::null()).stderr(Stdio::piped());
        command.spawn().expect("it runs")
    });
    let mut said =
        children.each_mut().map(|it| BufReader::new(it.stderr.take().expect("a pipe")).lines());
    let mut all_say = |word: &str| {
        for (lines, command) in said.iter_mut().zip(lines) {
            assert!(lines.any(|line| line.is_ok_and(|line| line.starts_with(word))), "{command}");
        }
    };
    server.kill9();
    all_say("leasehold: gone: the service at http://");
    server.restart();
    all_say("leasehold: back: ");
    for mut child in children {
        child.kill().and_then(|()| child.wait()).expect("it is ours");
    }
}
