// The guard, which is the application's handle on a lock that it holds.
//
// A guard wraps a [renewal.Renewal], the state machine that knows how long the lock is valid. The
// client's keeper renews the lock in the background, and reports each outcome to that state
// machine. The guard's methods for contexts are in context.go, and those for the release are in
// release.go.

package leasehold

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/renewal"
)

// State is what a holder knows of its lock.
type State string

// A lock is uncertain while it is valid and its last renewal has failed. Lost is final.
const (
	Held      State = "held"
	Uncertain State = "uncertain"
	Lost      State = "lost"
)

// Guard is a lock that is renewed until it is released or lost. Any goroutine may use it.
// The zero value is lost.
type Guard struct {
	client *Client
	grant  api.Grant
	// isRun is set if the grant is the run of a scheduled job.
	isRun bool
	// isTerm is set if the work is a leader's term, which has no outcome.
	isTerm atomic.Bool
	// origin has the values of the acquire's context, for a release that is given no context.
	origin     context.Context
	isReleased atomic.Bool
	hasFailed  atomic.Bool
	// waivesAtLeast is set if the application has released the lock itself, and not by ending a task.
	waivesAtLeast atomic.Bool
	// isLossLogged keeps the keeper and the holder from both logging the same loss.
	isLossLogged atomic.Bool
	// isLeftover is set once a failed release has been queued for retries in the background.
	isLeftover atomic.Bool

	// timer and due are the guard's entries in the keeper's two heaps: that of all locks by their
	// next wake-up, and that of the locks which need a request now. The keeper's mutex protects them.
	timer, due heapEntry

	mu      sync.Mutex
	renewal renewal.Renewal
	// err is nil until the lock is lost or released. The contexts are then cancelled with it.
	err      error
	contexts map[*guardContext]struct{}
}

// Resource is the name of the lock.
func (g *Guard) Resource() string { return g.grant.Resource }

// Token is the fencing token, which is higher than that of every earlier grant. Give it to the
// storage before the first read and with every write, so that the storage can refuse older holders.
func (g *Guard) Token() int64 { return g.grant.Token }

// Slot is the number of a semaphore's permit, from 0 and below [Options.Permits].
// It is -1 for any other lock.
func (g *Guard) Slot() int {
	if g.grant.Slot == nil {
		return -1
	}
	return *g.grant.Slot
}

// queryToPath turns the output of url.QueryEscape into the encoding that a fence expects, in which
// a slash stays as it is and a space is %20.
var queryToPath = strings.NewReplacer("%2F", "/", "+", "%20")

// Header returns the headers for a request to HTTP storage behind a fence, which checks the token.
func (g *Guard) Header() http.Header {
	return http.Header{
		"Fencing-Resource": {queryToPath.Replace(url.QueryEscape(g.grant.Resource))},
		"Fencing-Token":    {strconv.FormatInt(g.grant.Token, 10)},
		"Fencing-Mode":     {string(g.grant.Mode)},
	}
}

// Remaining is how long the lock is certain to last from now: 0 once it is lost or released.
func (g *Guard) Remaining() time.Duration {
	s := g.snapshot()
	return s.renewal.Remaining(s.now)
}

// State returns whether the lock is held, uncertain or lost. It reads the clock, so it is right
// even straight after a pause of the process.
func (g *Guard) State() State {
	switch s := g.snapshot(); {
	case s.err != nil:
		return Lost
	case s.renewal.Failure() != nil:
		return Uncertain
	}
	return Held
}

// Check returns [ErrLost] unless the lock is valid now.
func (g *Guard) Check() error { return g.snapshot().err }

// snapshot is a copy of a guard's state at one time.
type snapshot struct {
	now     clock.Instant
	renewal renewal.Renewal
	err     error
}

// loss is the guard's error if the lock was lost before its work ended, or else nil.
func (s *snapshot) loss() error {
	if s.renewal.Loss() == nil {
		return nil
	}
	return s.err
}

func (g *Guard) snapshot() snapshot {
	return g.update(func(*renewal.Renewal, clock.Instant) {})
}

// update is the only function that may touch g.renewal. It applies the passing of time and then the
// event, and ends the guard's contexts if the lock is no longer held.
//
// So every question to a guard reads the clocks. If the guard relied on the keeper's timer, the
// application could run before that timer after a pause of the process, and see a lost lock as
// held. See docs/client-design.md.
func (g *Guard) update(event func(r *renewal.Renewal, now clock.Instant)) snapshot {
	g.mu.Lock()
	now := clock.Now()
	g.renewal.Advance(now)
	event(&g.renewal, now)
	var ended map[*guardContext]struct{}
	if g.err == nil && g.renewal.Phase() != renewal.Active {
		g.err = g.endError()
		ended = g.contexts
		g.contexts = nil
	}
	s := snapshot{now: now, renewal: g.renewal, err: g.err}
	g.mu.Unlock()

	// This is done outside the mutex. Cancelling a context calls methods of its parent, which may be
	// a context of this same guard and would take the mutex again.
	for ctx := range ended {
		ctx.cancel(s.err)
	}
	return s
}

// lose ends the lock at once, as if the service had refused a renewal with the problem.
func (g *Guard) lose(problem *api.Problem) {
	g.update(func(r *renewal.Renewal, now clock.Instant) { r.Refused(now, problem, 0) })
	g.client.keeper.replan(g)
}

// endError returns the error of a guard whose lock is no longer held.
func (g *Guard) endError() error {
	if g.client == nil {
		return neverAcquiredError()
	}
	if cause := g.renewal.Loss(); cause != nil {
		return lostError(g.grant.Resource, cause)
	}
	return NewError(ErrLost, "", "the lock "+strconv.Quote(g.grant.Resource)+" was released")
}
