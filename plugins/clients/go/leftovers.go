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
	// It bounds the memory that a long outage takes.
	maxLeftovers = 10_000
	// With jitter, the pause after a failure is up to twice this. So a lock is free soon after an
	// outage, and clients that have failed together do not come back together.
	leftoverPause = 500 * time.Millisecond
)

// leftover is a grant that may still exist, because Leasehold has not answered its release.
type leftover struct {
	resource string
	// free asks for the end of the grant, with retries until the time-out.
	free func(ctx context.Context, timeout time.Duration) error
}

// leftovers repeats failed releases, one at a time, until Leasehold answers or the client has
// closed. No clock ends an entry, because a restart or failover gives a grant its whole TTL again.
type leftovers struct {
	activity *activity
	log      func() *slog.Logger
	// ctx ends when the client has closed. It has no values, so a repeat is part of no trace.
	ctx    context.Context
	cancel context.CancelFunc

	mu sync.Mutex
	// The loop runs while the queue has entries, and works on the first.
	queue []leftover
}

func newLeftovers(activity *activity, log func() *slog.Logger) *leftovers {
	ctx, cancel := context.WithCancel(context.Background())
	return &leftovers{activity: activity, log: log, ctx: ctx, cancel: cancel}
}

// add does nothing once the client has closed.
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

// advance drops the first entry, or moves it to the back if it is not settled. It returns the next.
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

// abandon ends the repeats for good, and returns the resources that remain.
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
