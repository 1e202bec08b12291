// Limits the connections of acquires, so that a burst cannot use up the application's file
// descriptors. See "Turns" in docs/client-design.md.
//
// An acquire that goes alone (as a request of its own, and not in a batch) first takes one of
// turnsMax turns, and gives the turn back when the attempt ends. No other kind of call takes a
// turn, so renewals and releases never queue behind acquires.
//
// A waiter is an acquire that is expected to wait in the lock's queue. It takes no turn, because it
// could keep the turn for as long as the lock is held. An acquire that is willing to wait is a
// waiter if the service has lately reported its lock as held. Otherwise the client cannot know yet,
// and the acquire takes a turn. If few turns are taken, it is sent with its wait. If many are, it
// is sent without its wait, so that it is answered soon. If the service refuses it, it becomes a
// waiter and is sent again with its wait.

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
	// An acquire is sent with its wait only if at most waitingTurnsMax turns are taken, because it
	// keeps its turn while it waits. If all turns could be kept in that way, the client could not
	// acquire a free lock until some other lock is released.
	waitingTurnsMax = 32
	// A lock counts as found held for heldFor after the service has said so.
	heldFor = time.Second
	// The client forgets all locks that were found held when it knows of heldLocksMax, which bounds
	// the memory for them.
	heldLocksMax = 1024
)

// turns is a semaphore with one element for each free turn. Go serves the receivers of an empty
// channel in the order of their arrival, so acquires get their turns in that order.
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
// it may have a place in the lock's queue, which an attempt without the wait would give up.
func (t *Transport) isWaiter(c *call) bool {
	c.isWaiter = c.isWaiter || (c.hasWait && t.wasFoundHeld(c.lock))
	return c.isWaiter
}

// attemptAlone makes an attempt as a request of its own. An acquire needs a turn unless it is a
// waiter.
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

// attemptInTurn makes an attempt with the turn that the caller has taken, and gives the turn back.
// If isFinal is false, the acquire has become a waiter, and the caller must send it without a turn.
func (t *Transport) attemptInTurn(ctx context.Context, c *call, round int) (isFinal bool, _ error) {
	defer t.turns.giveBack()
	// The lock may have been found held while this acquire waited for its turn. Without this second
	// check, each of a thousand acquires for one lock would be sent without its wait and refused.
	if t.isWaiter(c) {
		return false, nil
	}
	// With few turns taken, the acquire is sent with its wait. It may then get a place in the queue,
	// so its retries must be those of a waiter.
	c.isWaiter = c.hasWait && turnsMax-len(t.turns) <= waitingTurnsMax
	err := t.attempt(ctx, c, t.attemptTimeout(round, c.deadline))
	// Only a final refusal makes a waiter, and a failure that is retried does not. Otherwise a whole
	// burst would connect at once to a busy node, or to the next server after a failover.
	if problem, ok := api.AsProblem(err); ok && c.omitsWait() && !t.isWorthRetrying(problem, c) {
		c.isWaiter = true
		return false, nil
	}
	return true, err
}

// omitsWait reports whether an acquire that goes alone must leave its wait out.
func (c *call) omitsWait() bool { return c.hasWait && !c.isWaiter }

// marks remembers the locks that the service has lately reported as held. Forgetting a mark is
// safe: it only costs the next acquire of that lock an extra round trip.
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
