// Package transport takes a call to a server that can answer it. docs/client-design.md has the
// rules and their reasons.
//
// A call consists of attempts. The first attempt of an acquire or a release may travel in a batch
// of the combiner. Every other attempt goes alone to the preferred server, and an acquire takes a
// turn for that. A failure makes the transport prefer another server, and the call is repeated
// until the service has answered it or its deadline has passed.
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
	// AttemptMax limits an attempt, beyond its wait for a lock. It outlasts an election.
	AttemptMax = 5 * time.Second
	// With several servers attempts start short, so that a frozen node leaves time for the others.
	attemptFirst = time.Second
	// A shorter attempt would have no chance.
	minAttempt = 50 * time.Millisecond
	// The backoff doubles with each round over the servers, up to about half a second. That is well
	// within the 2 s for which the service keeps the place of an absent waiter.
	firstBackoff = 30 * time.Millisecond
	maxDoublings = 4
	// The search for the leader passes over a failed server for about as long as a restart takes.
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
	turns    turns
	marks

	isAddressPlausible atomic.Bool

	mu      sync.Mutex
	current int
	// failedAt has the time of each server's last failure.
	failedAt []time.Time
}

// New opens no connection.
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

// isWorthRetrying reports whether the service may accept the same request a little later.
func (t *Transport) isWorthRetrying(problem *api.Problem, c *call) bool {
	switch problem.Status {
	case http.StatusUnauthorized:
		return t.credential.current() != c.credential
	case http.StatusRequestTimeout, http.StatusServiceUnavailable:
		return !problem.IsPolicyFailure()
	}
	return false
}

// attempt asks the preferred server, and learns from the outcome which server to ask next.
func (t *Transport) attempt(ctx context.Context, c *call, timeout time.Duration) error {
	s := t.preferred()
	c.server, c.credential = s, t.credential.current()
	info, err := s.exchange(ctx, c, timeout)
	if info.wasStale && !c.wasOverdue() {
		t.log().DebugContext(ctx, "leasehold: retrying on a new connection", "error", err)
		s.closeIdleConnections()
		if c.isBatch && c.overdue == nil {
			// Some callers in the combiner's batch may have withdrawn by now, so each decides for itself.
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
	// A late server was judged at the time-out, and a server that refuses a route may serve the rest.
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

func (t *Transport) avoid(s *server, failed exchangeInfo, err error) {
	t.moveOn(s, true)
	s.noteFailure(failed, err)
}

func (t *Transport) preferred() *server {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.servers[t.current]
}

// moveTo prefers another server, unless the transport has left the first one already.
func (t *Transport) moveTo(from, to *server) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.servers[t.current] == from {
		t.current = slices.Index(t.servers, to)
	}
}

// moveOn leaves a server that has failed or does not lead. It prefers the next server that has not
// failed lately, or else the server whose failure is the oldest.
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
