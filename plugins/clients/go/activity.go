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
	// closed is closed, under mu, when the client is.
	closed chan struct{}

	mu           sync.Mutex
	count        int
	acquisitions map[*acquisition]context.CancelFunc
	// waiters are closed when the count falls to zero.
	waiters []chan struct{}
}

func newActivity() *activity {
	return &activity{
		cleanUps:     make(chan struct{}, maxCleanUps),
		closed:       make(chan struct{}),
		acquisitions: map[*acquisition]context.CancelFunc{},
	}
}

func (a *activity) begin() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.count++
}

func (a *activity) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.count--
	if a.count > 0 {
		return
	}
	for _, waiter := range a.waiters {
		close(waiter)
	}
	a.waiters = nil
}

// beginAcquisition returns false if the client is closed. Otherwise closing it will call cancel.
func (a *activity) beginAcquisition(key *acquisition, cancel context.CancelFunc) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.isClosed() {
		return false
	}
	a.acquisitions[key] = cancel
	a.count++
	return true
}

func (a *activity) endAcquisition(key *acquisition) {
	a.mu.Lock()
	delete(a.acquisitions, key)
	a.mu.Unlock()
	a.end()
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

// close ends all acquisitions, and refuses new ones.
func (a *activity) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.isClosed() {
		close(a.closed)
	}
	for _, cancel := range a.acquisitions {
		cancel()
	}
}

func (a *activity) isClosed() bool {
	select {
	case <-a.closed:
		return true
	default:
		return false
	}
}

// wait returns once nothing is going on, or with the context's error.
func (a *activity) wait(ctx context.Context) error {
	a.mu.Lock()
	if a.count == 0 {
		a.mu.Unlock()
		return nil
	}
	idle := make(chan struct{})
	a.waiters = append(a.waiters, idle)
	a.mu.Unlock()

	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func awaitBriefly(done <-chan struct{}) {
	select {
	case <-done:
	case <-time.After(cleanUpGrace):
	}
}
