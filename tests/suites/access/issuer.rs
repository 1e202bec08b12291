//! An issuer and OIDC provider that a test plays. It checks nothing, so that the node's guards have to.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use leasehold_harness::{Value, json, with};

use crate::tokens::{Key, claims};

pub(crate) const DISCOVERY: &str = "/.well-known/openid-configuration";

pub(crate) struct Issuer {
    pub(crate) url: String,
    pub(crate) key: Key,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// By path: all that follows the version in the status line.
    answers: BTreeMap<String, String>,
    received: String,
}

impl Issuer {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let issuer = Self { url: url.clone(), key: Key::new("k"), state: Arc::default() };
        let discovery = json!({
            "issuer": url,
            "jwks_uri": format!("{url}/keys"),
            "authorization_endpoint": format!("{url}/authorize"),
            "token_endpoint": format!("{url}/token"),
        });
        issuer.serve(DISCOVERY, &discovery);
        issuer.serve("/keys", &issuer.key.set());
        let state = Arc::clone(&issuer.state);
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|it| drop(answer(it, &state)))
        });
        issuer
    }

    pub(crate) fn serve(&self, path: &str, body: &Value) {
        self.answer(path, &format!("200 OK\r\n\r\n{body}"));
    }

    pub(crate) fn answer(&self, path: &str, answer: &str) {
        self.state.lock().expect("no panic").answers.insert(path.to_owned(), answer.to_owned());
    }

    pub(crate) fn go_down(&self) {
        self.state.lock().expect("no panic").answers.clear();
    }

    /// All requests so far.
    pub(crate) fn received(&self) -> String {
        self.state.lock().expect("no panic").received.clone()
    }

    pub(crate) fn token(&self, more: Value) -> String {
        self.key.sign(&with(claims(&self.url), more))
    }
}

fn answer(mut socket: TcpStream, state: &Mutex<State>) -> std::io::Result<()> {
    let mut reader = BufReader::new(&socket);
    let mut request = String::new();
    while reader.read_line(&mut request)? > "\r\n".len() {}
    let length =
        request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.take(length.unwrap_or(0)).read_to_string(&mut request)?;
    let mut state = state.lock().expect("no panic");
    state.received += &format!("{request}\n");
    let answer = state.answers.get(request.split(' ').nth(1).unwrap_or_default());
    write!(socket, "HTTP/1.0 {}", answer.map_or("503 Down\r\n\r\n", String::as_str))
}
