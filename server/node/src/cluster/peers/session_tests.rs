//! The bounds of a session, and sessions that cannot start.

use super::*;
use crate::cluster::peers::framed;
use crate::cluster::peers::tests::{Cluster, lone_node, open};
use crate::forwarded::AnswerForwarded;
use futures_util::future::BoxFuture;
use tokio::net::{TcpListener, TcpStream};

/// Echoes each body. For `/long` it returns an oversized one.
struct Echo;

impl AnswerForwarded for Echo {
    fn join(&self, _: std::net::SocketAddr, body: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(std::future::ready(body))
    }

    fn answer(&self, request: Forwarded) -> BoxFuture<'static, ForwardedAnswer> {
        let long = request.target == "/long";
        let body = if long { vec![0; BODY_BYTES_MAX as usize + 1].into() } else { request.body };
        Box::pin(async { ForwardedAnswer { status: 200, headers: Vec::new(), body } })
    }

    fn failed(&self, failure: Failure) -> ForwardedAnswer {
        let status = match failure {
            Failure::Overloaded => 503,
            Failure::AnswerTooLarge => 400,
            other => panic!("no reason for {other:?}"),
        };
        ForwardedAnswer { status, headers: Vec::new(), body: Bytes::new() }
    }
}

fn request(target: &str, body: usize) -> Forwarded {
    Forwarded {
        method: "POST".to_owned(),
        target: target.to_owned(),
        headers: Vec::new(),
        body: vec![7; body].into(),
        principal: "anonymous".to_owned(),
        role: "admin".to_owned(),
        source: None,
        elapsed: Duration::ZERO,
        remaining: None,
    }
}

struct Follower {
    frames: Frames,
    metrics: Metrics,
}

impl Follower {
    async fn begin() -> Self {
        let metrics = Metrics::new(&prometheus::Registry::new()).expect("a fresh registry");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let ours = TcpStream::connect(address).await.expect("it listens");
        let (theirs, _) = listener.accept().await.expect("it was asked");
        let (frames, theirs) = (framed(ours), framed(theirs));
        let serving = serve(theirs, Arc::new(Echo), metrics.clone());
        tokio::spawn(async move { drop(serving.await) });
        Self { frames, metrics }
    }

    async fn send(&mut self, message: Message) {
        self.frames.send(Bytes::from(message)).await.expect("the session goes on");
    }

    /// The id, status and length of the next answer.
    async fn answer(&mut self) -> (u64, u16, u64) {
        loop {
            let heard = self.frames.next().await.expect("the session goes on").expect("a frame");
            match codec::decode_session_message(&heard.freeze()).expect("a message") {
                SessionMessage::Answer { id, answer, body_bytes } => {
                    return (id, answer.status, body_bytes);
                }
                SessionMessage::Beat | SessionMessage::Part { .. } => {}
                other => panic!("no answer: {other:?}"),
            }
        }
    }
}

fn head(id: u64, request: &Forwarded) -> Message {
    codec::encode_request(id, request).next().expect("a head")
}

#[tokio::test]
async fn a_session_has_room_for_so_many_bytes_and_refuses_what_comes_on_top() {
    let long = request("/", BODY_BYTES_MAX as usize - 4_096);
    let heads = [head(1, &long), head(2, &long)];
    let short = request("/", 16 << 10);
    let mut follower = Follower::begin().await;
    for begun in heads {
        follower.send(begun).await;
    }
    follower.send(head(3, &short)).await;
    assert_eq!(follower.answer().await, (3, 503, 0), "the rest of both was promised room");
    let refused = follower.metrics.refusals.with_label_values(&["passed_on"]);
    assert_eq!(refused.get(), 1);
    assert!(follower.metrics.passed_on_bytes.get() as u64 > 2 * BODY_BYTES_MAX - 16_384);
    follower.send(codec::encode_hang_up(1)).await;
    follower.send(head(4, &short)).await;
    assert_eq!(follower.answer().await, (4, 200, 16 << 10), "there is room again");
    follower.send(codec::encode_hang_up(2)).await;
    follower.send(head(5, &request("/", 0))).await;
    assert_eq!(follower.answer().await, (5, 200, 0));
    assert_eq!(follower.metrics.passed_on_bytes.get(), 0);
}

#[tokio::test]
async fn an_answer_that_is_too_long_is_a_problem_with_words() {
    let mut follower = Follower::begin().await;
    follower.send(head(1, &request("/long", 0))).await;
    assert_eq!(follower.answer().await, (1, 400, 0));
}

/// The leader is frozen: its kernel accepts connections, but no handshake follows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowd_tries_a_silent_leader_once() {
    let (_dir, node) = lone_node().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let peer = listener.local_addr().expect("bound").to_string();
    let silent = Member { peer, ..Member::default() };
    let forwarder = Forwarder::new(node.inner.replica.identity.clone());
    let asked = (0..50).map(|_| forwarder.forward(2, &silent, request("/v1/lock", 0)));
    for result in futures_util::future::join_all(asked).await {
        assert!(matches!(result, Err(Failure::NoLeader)), "{result:?}");
    }
    listener.accept().await.expect("one has tried");
    let another =
        runtime::timeout_at(runtime::now() + Duration::from_millis(200), listener.accept());
    assert!(another.await.is_none(), "more than one has tried");
    node.shutdown().await;
}

/// So the request is safe to retry at the next leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_takes_no_session_was_sent_nothing() {
    let mut cluster = Cluster::of(1).await;
    let leader = cluster.nodes[&1].inner.replica.identity.member();
    let stranger = open(&cluster.newcomer()).await;
    for node in [&stranger, &cluster.nodes[&1]] {
        // Node 1 refuses the stranger, and has no handler yet for its own session.
        let forwarder = Forwarder::new(node.inner.replica.identity.clone());
        let result = forwarder.forward(1, &leader, request("/v1/lock", 0)).await;
        assert!(matches!(result, Err(Failure::NoLeader)), "{result:?}");
    }
    stranger.shutdown().await;
    cluster.shutdown().await;
}

/// Keeps each upload until the test lets it go, then answers with the length.
struct Slow(mpsc::Sender<oneshot::Sender<()>>);

impl AnswerForwarded for Slow {
    fn join(&self, _: std::net::SocketAddr, body: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(std::future::ready(body))
    }

    fn answer(&self, request: Forwarded) -> BoxFuture<'static, ForwardedAnswer> {
        let arrivals = self.0.clone();
        Box::pin(async move {
            if request.target == "/upload" {
                let (go, gone) = oneshot::channel();
                arrivals.send(go).await.expect("the test listens");
                let _ = gone.await;
            }
            ForwardedAnswer {
                status: 200,
                headers: Vec::new(),
                body: request.body.len().to_string().into(),
            }
        })
    }

    fn failed(&self, failure: Failure) -> ForwardedAnswer {
        Echo.failed(failure)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_uploads_may_take_long_and_leave_room_for_other_requests() {
    let cluster = Cluster::of(2).await;
    let leader = cluster.leader().await;
    let (arrivals, mut arrived) = mpsc::channel(1);
    cluster.nodes[&leader].answer_forwarded_with(Arc::new(Slow(arrivals)));
    let forward = |target, bytes| {
        let (follower, request) = (cluster.nodes[&(3 - leader)].clone(), request(target, bytes));
        tokio::spawn(async move {
            follower.forward(request, crate::Priority::Ordinary).await.map(|answer| answer.body)
        })
    };
    let (largest, mut uploads) = (BODY_BYTES_MAX as usize, Vec::new());
    for bytes in [largest, largest - 4_096] {
        let mut upload = forward("/upload", bytes);
        let go = tokio::select! {
            go = arrived.recv() => go,
            early = &mut upload => panic!("{early:?}"),
        };
        uploads.push((bytes, upload, go));
    }
    assert_eq!(forward("/", 16_384).await.expect("no panic").expect("there is room"), "16384");
    let oversized = forward("/upload", largest + 1).await.expect("no panic");
    assert!(matches!(oversized, Err(Failure::Internal(_))), "{oversized:?}");
    // The silence itself is under test.
    let timeouts = leasehold_harness::by_tier(2, 90);
    runtime::sleep(timeouts * IDLE_TIMEOUT).await;
    for (bytes, upload, go) in uploads {
        drop(go);
        assert_eq!(upload.await.expect("no panic").expect("an answer"), bytes.to_string());
    }
    cluster.shutdown().await;
}
