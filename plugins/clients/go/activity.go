// Tracks what a client has in progress, so that [Client.Close] can cancel it and wait for its end.
//
// A clean-up is the background work that withdraws a failed or cancelled acquire from the service.

package leasehold

import (
	"context"
	"sync"
	"time"
)

const (
	// maxCleanUps bounds the connections that clean-ups use during an outage. Each clean-up takes a
	// connection for a few seconds at most.
	maxCleanUps = 1024
	// cleanUpGrace is how long a cancelled call waits for its clean-up or release before it returns.
	// Go runs nothing at exit, so a program that ends after Ctrl-C without Close would otherwise cut
	// that request short. A healthy service answers within this time.
	cleanUpGrace = 50 * time.Millisecond
)

// activity counts what [Client.Close] waits for: acquires in progress, the locks that are being
// renewed, and background work. Each of them calls begin and end.
type activity struct {
	// cleanUps is a semaphore, with one element for each running clean-up.
	cleanUps chan struct{}
	// closed ends when the client begins to close.
	closed context.Context
	close  context.CancelFunc

	mu    sync.Mutex
	count int
	// idle is closed when the count falls to zero. It is nil while nobody waits for that.
	idle chan struct{}
}

func newActivity() *activity {
	closed, cancel := context.WithCancel(context.Background())
	return &activity{cleanUps: make(chan struct{}, maxCleanUps), closed: closed, close: cancel}
}

func (a *activity) isClosed() bool { return a.closed.Err() != nil }

func (a *activity) begin() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.count++
}

func (a *activity) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.count--
	if a.count == 0 && a.idle != nil {
		close(a.idle)
		a.idle = nil
	}
}

// goCleanUp runs a clean-up in the background, unless too many are running.
func (a *activity) goCleanUp(cleanUp func()) (done <-chan struct{}, ok bool) {
	select {
	case a.cleanUps <- struct{}{}:
	default:
		return nil, false
	}
	return a.goTracked(func() {
		cleanUp()
		<-a.cleanUps
	}), true
}

// goTracked runs work on a new goroutine that Close waits for. The channel that it returns is
// closed when the work has ended.
func (a *activity) goTracked(work func()) <-chan struct{} {
	done := make(chan struct{})
	a.begin()
	go func() {
		defer close(done)
		defer a.end()
		work()
	}()
	return done
}

// wait returns nil once the count is zero, or the context's error if the context ends first.
func (a *activity) wait(ctx context.Context) error {
	a.mu.Lock()
	if a.count == 0 {
		a.mu.Unlock()
		return nil
	}
	if a.idle == nil {
		a.idle = make(chan struct{})
	}
	idle := a.idle
	a.mu.Unlock()

	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
