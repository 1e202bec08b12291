package leasehold

import (
	"context"
	"sync"
	"time"
)

const (
	// Each clean-up takes a connection for a few seconds at most. This bounds them in an outage.
	maxCleanUps = 1024
	// Go runs nothing at exit, so a program that ends after Ctrl-C without Close would cut a
	// clean-up short. A healthy service needs less than this for it.
	cleanUpGrace = 50 * time.Millisecond
)

// activity counts what [Client.Close] waits for: acquisitions, grants and clean-ups.
type activity struct {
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

// goTracked runs work in the background, and closes the channel when it has ended.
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

// wait returns once nothing is going on, or with the context's error.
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
