package transport

import (
	"cmp"
	"context"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

const (
	turnsMax = 64
	// An acquire keeps its turn while it waits in the service. If all turns could be kept so, a free
	// lock would be out of reach until some other lock is released.
	waitingTurnsMax = 32
	heldFor         = time.Second
	heldLocksMax    = 1024
)

// turns bounds the connections of acquires that go alone, so that a burst cannot use up the
// application's file descriptors. It has an element for each free turn. Go serves the receivers of
// an empty channel in the order of their arrival.
type turns chan struct{}

func newTurns() turns {
	t := make(turns, turnsMax)
	for range turnsMax {
		t.giveBack()
	}
	return t
}

func (t turns) giveBack() { t <- struct{}{} }

// isWaiter reports whether an acquire goes alone without a turn. A waiter stays a waiter, because
// it may have a place in the queue, which an attempt without the wait would give up.
func (t *Transport) isWaiter(c *call) bool {
	c.isWaiter = c.isWaiter || (c.hasWait && t.wasFoundHeld(c.lock))
	return c.isWaiter
}

// attemptAlone sends a call to its own route. An acquire needs a turn unless it is a waiter.
func (t *Transport) attemptAlone(ctx context.Context, c *call, round int) error {
	if c.isAcquire && !t.isWaiter(c) {
		if !clock.Await(ctx, t.turns, max(time.Until(c.deadline), minAttempt)) {
			return &api.NoAnswerError{Server: t.preferred().url, Cause: cmp.Or(ctx.Err(), errTimeout)}
		}
		if isFinal, err := t.attemptInTurn(ctx, c, round); isFinal {
			return err
		}
	}
	return t.attempt(ctx, c, t.attemptTimeout(round, c.deadline))
}

// attemptInTurn gives the turn back. If its outcome is not final, the acquire is now a waiter.
func (t *Transport) attemptInTurn(ctx context.Context, c *call, round int) (isFinal bool, _ error) {
	defer t.turns.giveBack()
	// Without this second look, each of a thousand acquires for one lock would fetch a refusal.
	if t.isWaiter(c) {
		return false, nil
	}
	c.isWaiter = c.hasWait && turnsMax-len(t.turns) <= waitingTurnsMax
	err := t.attempt(ctx, c, t.attemptTimeout(round, c.deadline))
	// Only a final refusal makes a waiter. Otherwise a whole burst would connect at once to a busy
	// node, or to the next server after a failover.
	if problem, ok := api.AsProblem(err); ok && c.omitsWait() && !t.isWorthRetrying(problem, c) {
		c.isWaiter = true
		return false, nil
	}
	return true, err
}

// omitsWait reports whether an acquire that goes alone must leave its wait out.
func (c *call) omitsWait() bool { return c.hasWait && !c.isWaiter }

// marks remembers the locks that were found held lately. A forgotten mark costs only a round trip.
type marks struct {
	mu        sync.Mutex
	heldUntil map[string]time.Time
}

func (m *marks) markHeld(lock string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.heldUntil == nil || len(m.heldUntil) >= heldLocksMax {
		m.heldUntil = map[string]time.Time{}
	}
	m.heldUntil[lock] = time.Now().Add(heldFor)
}

func (m *marks) wasFoundHeld(lock string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	until, ok := m.heldUntil[lock]
	return ok && time.Now().Before(until)
}
