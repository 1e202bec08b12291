// Package transport calls the service over HTTP, with retries and failover.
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
	// MaxAttempt limits an attempt, beyond its wait for a lock. It outlasts an election.
	MaxAttempt = 5 * time.Second
	// With several servers attempts start short, so that a frozen one leaves time for the others.
	firstAttempt = time.Second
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
		failedAt:   make([]time.Time, len(config.Servers)),
	}
	for _, base := range config.Servers {
		server := newServer(base, config)
		if server.roundTripper == nil {
			return nil, errors.New("WrapTransport has returned nil")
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

// retry repeats a call until it is answered, cannot succeed, or the deadline is reached.
func (t *Transport) retry(ctx context.Context, c *call, deadline time.Time) error {
	hopeless := map[*server]bool{}
	for attempts := 1; ; attempts++ {
		doublings := min((attempts-1)/len(t.servers), maxDoublings)
		server := t.preferred()
		credential := t.credential.current()
		var err error
		if attempts == 1 && c.lock != "" && t.combiner != nil {
			err = t.combiner.attemptFirst(ctx, c, deadline)
		} else {
			err = t.attempt(ctx, server, c, credential, t.attemptTimeout(doublings, deadline))
		}
		if err == nil || ctx.Err() != nil || errors.Is(err, api.ErrUnknownRoute) {
			return err
		}
		if problem, ok := api.AsProblem(err); ok && !t.isWorthRetrying(problem, credential) {
			return err
		}
		if isLasting(err) {
			hopeless[server] = true
		} else {
			delete(hopeless, server)
		}

		var pause time.Duration
		if attempts%len(t.servers) == 0 || t.preferred() == server {
			pause = api.RetryAfter(err) + rand.N(firstBackoff<<doublings)
		}
		if len(hopeless) == len(t.servers) || pause >= time.Until(deadline) {
			return err
		}
		t.log().DebugContext(ctx, "leasehold: retrying", "path", c.path, "in", pause, "error", err)
		if clock.Sleep(ctx, pause) != nil {
			return err
		}
	}
}

func (t *Transport) attemptTimeout(doublings int, deadline time.Time) time.Duration {
	timeout := min(max(time.Until(deadline), minAttempt), MaxAttempt)
	if len(t.servers) > 1 {
		return min(timeout, firstAttempt<<doublings)
	}
	return timeout
}

// isWorthRetrying reports whether the service may accept the same request a little later.
func (t *Transport) isWorthRetrying(problem *api.Problem, sentCredential string) bool {
	switch problem.Status {
	case http.StatusUnauthorized:
		return t.credential.current() != sentCredential
	case http.StatusRequestTimeout, http.StatusServiceUnavailable:
		return !problem.IsPolicyFailure()
	}
	return false
}

// attempt asks one server, and learns from the outcome which one to ask next.
func (t *Transport) attempt(
	ctx context.Context, s *server, c *call, credential string, timeout time.Duration,
) error {
	trip, err := s.exchange(ctx, c, credential, timeout)
	if trip.wasStale && !c.wasOverdue() {
		t.log().DebugContext(ctx, "leasehold: retrying on a new connection", "error", err)
		s.closeIdleConnections()
		if c.isShared {
			// Some of its callers may have withdrawn by now, so each decides for itself.
			return errStale
		}
		trip, err = s.exchange(ctx, c, credential, timeout)
	}
	if err != nil && ctx.Err() != nil {
		// The caller has given up, which says nothing about the server.
		return err
	}
	if problem, ok := api.AsProblem(err); ok && problem.Status == http.StatusUnauthorized {
		t.credential.reload()
	}
	// A late server was judged at the time-out, and one that lacks a route may serve all others.
	if c.wasOverdue() || errors.Is(err, api.ErrUnknownRoute) {
		return err
	}
	if !isLasting(err) {
		t.isAddressPlausible.Store(true)
	}
	if isServerFailure(err) {
		t.avoid(s, trip, err)
		return err
	}
	s.noteSuccess()
	if trip.wasForwarded {
		t.moveOn(s, false)
	}
	return err
}

func (t *Transport) avoid(s *server, failed trip, err error) {
	t.moveOn(s, true)
	s.noteFailure(failed, err)
}

func (t *Transport) preferred() *server {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.servers[t.current]
}

// moveOn leaves a server that has failed or does not lead. It prefers the next one that has not
// failed lately, or else the one whose failure is the oldest.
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
