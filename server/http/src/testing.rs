//! Test support: an application with a real single node and fake peers.

use crate::app::{App, Handle, Handler, Parts, Row};
use crate::forward::Forwarder;
use crate::origins::peer::Peers;
use crate::origins::socket::Listener;
use crate::route_table::ROUTES;
use crate::router::{Route, Serves};
use crate::settings::Settings;
use actix_web::http::{StatusCode, header::HeaderMap};
use actix_web::test::TestRequest;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use leasehold_node::{AnswerForwarded as _, Failure, Forwarded, ForwardedAnswer, Node, NodeConfig};
use leasehold_wire::api::Problem;
use parking_lot::Mutex;
use prometheus::Registry;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

pub(crate) struct Alone {
    pub(crate) app: Arc<App>,
    pub(crate) events: UnboundedReceiver<PeerEvent>,
    files: TempDir,
}

/// What the fake peers observe.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PeerEvent {
    Received(Box<Forwarded>),
    /// The forwarded request was cancelled.
    Dropped,
}

/// The leader's id and behaviour.
#[derive(Debug, Clone)]
pub(crate) enum Leader {
    /// This node leads.
    Here,
    Answers(u64, ForwardedAnswer),
    Fails(u64, Failure),
    /// Its successor is known by the time that it fails.
    Replaced(u64, Failure),
    /// It never answers.
    Silent(u64),
}

/// The staleness behind a leader that is not silent.
pub(crate) const AGE: Duration = Duration::from_micros(70_300);

struct FakePeers {
    /// The current leader, then its successors.
    leaders: Mutex<VecDeque<Leader>>,
    seen: UnboundedSender<PeerEvent>,
}

impl FakePeers {
    fn leader_now(&self) -> Leader {
        let leaders = self.leaders.lock();
        leaders.front().cloned().expect("there is always one left")
    }
}

impl Forwarder for FakePeers {
    fn leads(&self) -> bool {
        matches!(self.leader_now(), Leader::Here)
    }

    fn leader(&self) -> Option<u64> {
        match self.leader_now() {
            Leader::Here => None,
            Leader::Answers(id, _)
            | Leader::Fails(id, _)
            | Leader::Replaced(id, _)
            | Leader::Silent(id) => Some(id),
        }
    }

    fn election(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    fn other_leader(&self) -> Option<u64> {
        self.leader().filter(|leader| *leader != 1)
    }

    fn age(&self) -> Option<Duration> {
        match self.leader_now() {
            Leader::Here => Some(Duration::ZERO),
            Leader::Silent(_) => None,
            _ => Some(AGE),
        }
    }

    fn forward(
        &self,
        request: Forwarded,
        _: leasehold_node::Priority,
    ) -> BoxFuture<'static, Result<ForwardedAnswer, Failure>> {
        self.seen.send(PeerEvent::Received(Box::new(request))).expect("the test listens");
        let (leader, seen) = (self.leader_now(), self.seen.clone());
        if let Leader::Replaced(..) = leader {
            self.leaders.lock().pop_front();
        }
        Box::pin(async move {
            match leader {
                Leader::Here => panic!("nobody is there to be asked"),
                Leader::Answers(_, answer) => Ok(answer),
                Leader::Fails(_, failure) | Leader::Replaced(_, failure) => Err(failure),
                Leader::Silent(_) => {
                    let _gone = Gone(seen);
                    std::future::pending().await
                }
            }
        })
    }

    fn led_again(&self, before: u64, _within: Duration) -> BoxFuture<'static, bool> {
        assert_eq!(self.leader(), Some(before), "who was asked last");
        let mut leaders = self.leaders.lock();
        let anew = leaders.len() > 1;
        if anew {
            leaders.pop_front();
        }
        Box::pin(async move { anew })
    }
}

struct Gone(UnboundedSender<PeerEvent>);

impl Drop for Gone {
    fn drop(&mut self) {
        // A test that ends first does not listen any more.
        let _ = self.0.send(PeerEvent::Dropped);
    }
}

/// The tokens start at 1, so that a test can name them in the text of a request.
pub(crate) fn node_config(dir: &std::path::Path) -> NodeConfig {
    NodeConfig { token_jump: leasehold_node::TokenJump::Off, ..NodeConfig::new(1, dir.to_owned()) }
}

/// Starts node 1 as its own cluster. The HTTP layer sees `leader` instead.
pub(crate) async fn alone(leader: Leader) -> Alone {
    alone_with([leader]).await
}

/// Like [`alone`], with a sequence of leaders.
pub(crate) async fn alone_with(leaders: impl IntoIterator<Item = Leader>) -> Alone {
    let alone = starting(leaders).await;
    let config = node_config(alone.files.path());
    alone.app.node.take_part(&config).await.expect("an empty directory is bootstrapped");
    alone
}

/// Like [`alone_with`], before the cluster is bootstrapped.
pub(crate) async fn starting(leaders: impl IntoIterator<Item = Leader>) -> Alone {
    let files = tempfile::tempdir().expect("a directory");
    let registry = Registry::new();
    let metrics = leasehold_node::Metrics::new(&registry).expect("new names");
    let config = node_config(files.path());
    let node = Node::open(&config, metrics).await.expect("an empty directory");
    let settings = Settings {
        listen: vec![SocketAddr::from(([127, 0, 0, 1], 0))],
        workers: 1,
        ..Settings::default()
    };
    let (seen, events) = unbounded_channel();
    let mut app = App::new(parts(settings, &node, registry), &ROUTES).expect("new names");
    app.forwarder =
        Arc::new(FakePeers { leaders: Mutex::new(leaders.into_iter().collect()), seen });
    Alone { app: Arc::new(app), events, files }
}

pub(crate) fn parts(settings: Settings, node: &Node, registry: Registry) -> Parts {
    let list_settings = Arc::new(|_: &_| Vec::new());
    Parts { settings, node: node.clone(), registry, list_settings, spans: None }
}

pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Vec<&str> {
        self.headers.get_all(name).map(|value| value.to_str().expect("text")).collect()
    }

    pub(crate) fn problem(&self) -> Problem<'_> {
        serde_json::from_slice(&self.body).expect("a problem")
    }
}

pub(crate) async fn exchange(alone: &Alone, request: TestRequest) -> Response {
    let listener = Listener::new(&alone.app, Serves::Everything);
    let Ok(response) = listener.serve(request.to_request()).await;
    let (status, headers) = (response.status(), response.headers().clone());
    let body = actix_web::body::to_bytes(response.into_body()).await.expect("a whole body");
    Response { status, headers, body }
}

impl Alone {
    /// The application, before anything shares it.
    pub(crate) fn app_mut(&mut self) -> &mut App {
        Arc::get_mut(&mut self.app).expect("not shared yet")
    }

    /// Gives every route of the API this handler.
    pub(crate) fn handle_all_with(
        &mut self,
        handler: impl for<'a> Handle<'a> + Copy + Sync + 'static,
    ) {
        let replace = |row: &Row| match row.handler {
            Handler::Api(_) => row.route.clone().to(handler),
            Handler::Page => row.clone(),
        };
        self.app_mut().routes = ROUTES.iter().map(replace).collect::<Vec<_>>().leak();
    }

    pub(crate) fn answer_peer(&self, request: Forwarded) -> BoxFuture<'static, ForwardedAnswer> {
        Peers(Arc::downgrade(&self.app)).answer(request)
    }
}

/// The routes of the API, without the dashboard's.
pub(crate) fn api() -> impl Iterator<Item = &'static Route> + Clone {
    ROUTES.iter().map(|row| &row.route).filter(|route| route.about.tag.is_some())
}

/// A request as another node forwards it.
pub(crate) fn from_peer(method: &str, target: &str, body: &'static str) -> Forwarded {
    Forwarded {
        method: method.to_owned(),
        target: target.to_owned(),
        headers: Vec::new(),
        body: Bytes::from_static(body.as_bytes()),
        principal: "anonymous".to_owned(),
        role: "client".to_owned(),
        source: None,
        elapsed: Duration::ZERO,
        remaining: None,
    }
}
