// Retries the releases and withdrawals that have failed, so that their locks are freed soon after
// an outage. A withdrawal takes back an acquire whose caller has given up.

package leasehold

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

const (
	// maxLeftovers bounds the memory that a long outage takes. Further locks are left to expire.
	maxLeftovers = 10_000
	// The pause after a failure is chosen at random between leftoverPause and twice that. So a lock
	// is free soon after an outage, and clients that have failed together do not retry together.
	leftoverPause = 500 * time.Millisecond
)

// leftover is a grant that may still exist, because its release or withdrawal has failed.
type leftover struct {
	resource string
	// free asks the service to end the grant, with retries until the timeout.
	free func(ctx context.Context, timeout time.Duration) error
}

// leftovers retries its entries one at a time, until Leasehold gives a final answer or the client
// has closed. An entry is not dropped when its TTL has passed, because a restart or failover of the
// service gives every grant its whole TTL again.
type leftovers struct {
	activity *activity
	log      func() *slog.Logger
	// ctx ends when the client has closed. It has no values, so a retry is part of no caller's trace.
	ctx    context.Context
	cancel context.CancelFunc

	mu sync.Mutex
	// One goroutine runs retryAll for as long as the queue has entries. The entry that it is trying
	// stays at the front.
	queue []leftover
}

func newLeftovers(activity *activity, log func() *slog.Logger) *leftovers {
	ctx, cancel := context.WithCancel(context.Background())
	return &leftovers{activity: activity, log: log, ctx: ctx, cancel: cancel}
}

// add queues the entry for retries. It does nothing once the client has closed.
func (l *leftovers) add(entry leftover) {
	if l.ctx.Err() == nil && !l.enqueue(entry) {
		l.log().Warn("leasehold: too many failed releases are waiting for a repeat, "+
			"so a lock is left to its TTL", "resource", entry.resource)
	}
}

// enqueue returns false if the queue is full.
func (l *leftovers) enqueue(entry leftover) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.queue) == maxLeftovers {
		return false
	}
	l.queue = append(l.queue, entry)
	if len(l.queue) == 1 {
		l.activity.goTracked(func() { l.retryAll(entry) })
	}
	return true
}

func (l *leftovers) retryAll(entry leftover) {
	for hasMore := true; hasMore; {
		err := entry.free(l.ctx, transport.AttemptMax)
		l.log().Debug("leasehold: repeated a release", "resource", entry.resource, "error", err)
		isSettled := api.IsDefinite(err)
		if !isSettled && clock.Sleep(l.ctx, leftoverPause+rand.N(leftoverPause)) != nil {
			return
		}
		entry, hasMore = l.advance(isSettled)
	}
}

// advance drops the first entry if it is settled, which means that it has got a final answer.
// Otherwise it moves the entry to the back. It returns the new first entry.
func (l *leftovers) advance(isSettled bool) (next leftover, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := l.queue[0]
	l.queue = slices.Delete(l.queue, 0, 1)
	if !isSettled {
		l.queue = append(l.queue, first)
	}
	if len(l.queue) == 0 {
		return leftover{}, false
	}
	return l.queue[0], true
}

// abandon ends the retries for good, and returns the resources that were not freed.
func (l *leftovers) abandon() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cancel()
	var resources []string
	for _, entry := range l.queue {
		resources = append(resources, entry.resource)
	}
	return resources
}
