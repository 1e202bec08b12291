// Package transport takes a call to a server that can answer it. docs/client-design.md has the
// rules and their reasons.
//
// A call is one thing that the client wants from the service, such as an acquire, and consists of
// attempts. The first attempt of an acquire or a release may travel in a batch, in which the
// combiner sends several concurrent calls as one request. Every other attempt goes alone, as a
// request of its own. Attempts go to the preferred server, which is the cluster's leader if the
// transport can find it. A failure makes the transport prefer another server, and the call is
// repeated until the service has answered it or its deadline has passed.
//
// A repeat is safe because an acquire has a request id, and a renewal or a release has a token.
package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

const (
	// AttemptMax is the longest timeout of an attempt, beyond its wait for a lock. It outlasts the
	// election of a new leader.
	AttemptMax = 5 * time.Second
	// attemptFirst is the first timeout if there are several servers. It is short, so that a frozen
	// node leaves time for the others, and doubles with each round over the servers.
	attemptFirst = time.Second
	// minAttempt is the shortest timeout. It gives an attempt just before the deadline time for a
	// round trip.
	minAttempt = 50 * time.Millisecond
	// The backoff doubles with each round over the servers, up to about half a second. That is well
	// within the 2 s for which the service by default keeps a disconnected waiter's place in a queue.
	firstBackoff = 30 * time.Millisecond
	maxDoublings = 4
	// avoidFor is how long the search for the leader skips a server that has failed. It is about as
	// long as a restart takes.
	avoidFor = 30 * time.Second
)

// Config is the checked configuration of a [Transport].
type Config struct {
	// Servers are base URLs without a final slash.
	Servers    []*url.URL
	Credential *Credential
	TLS        *tls.Config
	Proxy      *url.URL
	Headers    http.Header
	Wrap       func(http.RoundTripper) http.RoundTripper
	Log        func() *slog.Logger
	// Combines lets concurrent acquires and releases share a request.
	Combines bool
}

// Transport implements [api.Service].
type Transport struct {
	servers    []*server
	credential *Credential
	log        func() *slog.Logger
	// combiner is nil if every call goes alone.
	combiner *combiner
	// turns limits the acquires that go alone at the same time.
	turns turns
	// marks has the locks that the service has lately reported as held.
	marks

	isAddressPlausible atomic.Bool

	mu sync.Mutex
	// current is the index of the preferred server.
	current int
	// failedAt has the time of each server's last failure.
	failedAt []time.Time
}

// New returns a transport for the servers. It opens no connection yet.
func New(config Config) (*Transport, error) {
	t := &Transport{
		credential: config.Credential,
		log:        config.Log,
		turns:      newTurns(),
		failedAt:   make([]time.Time, len(config.Servers)),
	}
	for _, base := range config.Servers {
		server := newServer(base, config)
		if server.roundTripper == nil {
			return nil, errors.New("WrapTransport has returned nil")
		}
		if len(config.Servers) > 1 {
			server.prober = newProber(t, server)
		}
		t.servers = append(t.servers, server)
	}
	if config.Combines {
		t.combiner = newCombiner(t)
	}
	return t, nil
}

// CloseIdleConnections implements [api.Service].
func (t *Transport) CloseIdleConnections() {
	for _, server := range t.servers {
		server.closeIdleConnections()
	}
}

// IsAddressPlausible implements [api.Service].
func (t *Transport) IsAddressPlausible() bool { return t.isAddressPlausible.Load() }

// retry repeats a call until it is answered, cannot succeed, or has reached its deadline.
func (t *Transport) retry(ctx context.Context, c *call) error {
	var queued *queuedCall
	if c.lock != "" && t.combiner != nil {
		queued = t.combiner.enter(ctx, c)
		defer t.combiner.leave(c)
	}
	// hopeless has the servers whose last answer points to a wrong setting.
	hopeless := map[*server]bool{}
	for attempts := 1; ; attempts++ {
		round := min((attempts-1)/len(t.servers), maxDoublings)
		var err error
		if attempts == 1 && queued != nil {
			err = t.combiner.attemptQueued(ctx, queued)
		} else {
			err = t.attemptAlone(ctx, c, round)
		}
		if err == nil || ctx.Err() != nil || errors.Is(err, api.ErrRouteRefused) {
			return err
		}
		if problem, ok := api.AsProblem(err); ok && !t.isWorthRetrying(problem, c) {
			return err
		}
		if isLasting(err) {
			hopeless[c.server] = true
		} else {
			delete(hopeless, c.server)
		}

		var pause time.Duration
		// A server that was not yet tried in this round is tried without a pause.
		if attempts%len(t.servers) == 0 || t.preferred() == c.server {
			pause = api.RetryAfter(err) + rand.N(firstBackoff<<round)
		}
		if len(hopeless) == len(t.servers) || pause >= time.Until(c.deadline) {
			return err
		}
		t.log().DebugContext(ctx, "leasehold: retrying", "path", c.path, "in", pause, "error", err)
		if clock.Sleep(ctx, pause) != nil {
			return err
		}
	}
}

func (t *Transport) attemptTimeout(round int, deadline time.Time) time.Duration {
	timeout := min(max(time.Until(deadline), minAttempt), AttemptMax)
	if len(t.servers) > 1 {
		return min(timeout, attemptFirst<<round)
	}
	return timeout
}

// isWorthRetrying reports whether the service may accept the same request a little later. After a
// 401 that is so only if the credential has changed since the attempt.
func (t *Transport) isWorthRetrying(problem *api.Problem, c *call) bool {
	switch problem.Status {
	case http.StatusUnauthorized:
		return t.credential.current() != c.credential
	case http.StatusRequestTimeout, http.StatusServiceUnavailable:
		return !problem.IsPolicyFailure()
	}
	return false
}

// attempt sends the call to the preferred server, and learns from the outcome which server to
// prefer next. If a pooled connection turns out to be closed, it sends the call once more on a new
// connection, because that failure says nothing about the server.
func (t *Transport) attempt(ctx context.Context, c *call, timeout time.Duration) error {
	s := t.preferred()
	c.server, c.credential = s, t.credential.current()
	info, err := s.exchange(ctx, c, timeout)
	if info.wasStale && !c.wasOverdue() {
		t.log().DebugContext(ctx, "leasehold: retrying on a new connection", "error", err)
		s.closeIdleConnections()
		if c.isBatch && c.overdue == nil {
			// This is a batch of the combiner. It is not sent again, because some of its callers may have
			// given up and withdrawn their acquires by now. Each remaining call is repeated alone.
			return errStale
		}
		info, err = s.exchange(ctx, c, timeout)
	}
	if err != nil && ctx.Err() != nil {
		// The caller has given up, which says nothing about the server.
		return err
	}
	if problem, ok := api.AsProblem(err); ok && problem.Status == http.StatusUnauthorized {
		t.credential.reload()
	}
	if saysHeld(err) {
		t.markHeld(c.lock)
	}
	// A renewal that has outlasted its timeout was already counted against the server at that
	// timeout. A server that refuses one route may still serve the others.
	if c.wasOverdue() || errors.Is(err, api.ErrRouteRefused) {
		return err
	}
	if !isLasting(err) {
		t.isAddressPlausible.Store(true)
	}
	if isServerFailure(err) {
		t.avoid(s, info, err)
		return err
	}
	s.noteSuccess()
	if info.wasForwarded {
		t.moveOn(s, false)
	}
	return err
}

// avoid turns away from a server that has failed, and drops the connections to it.
func (t *Transport) avoid(s *server, failed exchangeInfo, err error) {
	t.moveOn(s, true)
	s.noteFailure(failed, err)
}

func (t *Transport) preferred() *server {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.servers[t.current]
}

// moveTo prefers the server to, unless the transport has already left the server from.
func (t *Transport) moveTo(from, to *server) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.servers[t.current] == from {
		t.current = slices.Index(t.servers, to)
	}
}

// moveOn leaves a server that has failed or is not the leader, unless another call has done so
// already. It prefers the next server that has not failed within avoidFor, or else the server whose
// failure is the oldest.
func (t *Transport) moveOn(from *server, hasFailed bool) {
	index := slices.Index(t.servers, from)
	t.mu.Lock()
	defer t.mu.Unlock()
	if hasFailed {
		t.failedAt[index] = time.Now()
	}
	if t.current != index {
		return
	}
	longest := time.Duration(-1)
	for step := range t.servers {
		next := (index + 1 + step) % len(t.servers)
		if ago := min(time.Since(t.failedAt[next]), avoidFor); ago > longest {
			t.current = next
			longest = ago
		}
	}
}
