// Package leaseholdtest has a lock service in memory, for testing code that takes locks.
package leaseholdtest

import (
	"fmt"
	"net/http"
	"sync"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/testhook"
)

// Fake is a lock service with rising tokens, shared and exclusive locks, semaphores, queues and
// jobs. It opens no socket, and works under testing/synctest. Its locks never expire. The only
// deadlock that it detects is a wait for a lock that the caller holds itself.
//
// The zero value is ready for use. Any goroutine may use it.
type Fake struct {
	// ClockTokens takes each token from the clock, in microseconds since 1970, instead of counting
	// from 1. Such tokens rise from one Fake to the next, so real storage that refuses stale tokens
	// accepts them in test after test. Set it before the first use.
	ClockTokens bool

	mu        sync.Mutex
	clients   int
	lastToken int64
	// claims has the holders and waiters of all locks, in order of arrival. A waiter's token is 0.
	claims   []*claim
	refusals map[string]error
	// released has the last grants that were released, the oldest first.
	released []api.GrantID
	// runs has the last runs of each job, the oldest first.
	runs map[string][]run
}

// Grant is a lock that is held.
type Grant struct {
	Resource string
	Token    int64
	Shared   bool
}

// Client returns a new client of the fake. It ignores the LEASEHOLD_* variables.
func (f *Fake) Client() *leasehold.Client {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clients++
	id := fmt.Sprintf("fake/%d", f.clients)
	return testhook.NewClient(service{f}, id, f.attachGuard).(*leasehold.Client)
}

// Refuse makes new requests for the lock fail at once as held by another, until [Fake.Allow].
func (f *Fake) Refuse(resource string) {
	f.RefuseWith(resource, notFree(api.CodeHeld, resource, []api.Holder{{ClientID: "fake/other"}}))
}

// RefuseWith makes new requests for the lock fail at once with the error, until [Fake.Allow].
// [leasehold.NewError] makes errors like those of the service.
func (f *Fake) RefuseWith(resource string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.refusals == nil {
		f.refusals = map[string]error{}
	}
	f.refusals[resource] = err
}

// Allow undoes [Fake.Refuse] or [Fake.RefuseWith] for the lock.
func (f *Fake) Allow(resource string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.refusals, resource)
}

// Lose takes the lock from its holders, and reports whether it had any. Their guards are lost
// before the next waiter gets the lock, and before Lose returns.
func (f *Fake) Lose(resource string) bool {
	f.mu.Lock()
	lost := f.holdersLocked(resource)
	f.mu.Unlock()

	for _, c := range lost {
		// A waiter that has only just been granted the lock has no guard yet, so wait for the guard.
		<-c.hasGuard
		c.lose(&api.Problem{
			Status: http.StatusGone,
			Code:   api.CodeGrantEnded,
			How:    "expired",
			Detail: "the test has ended the grant",
		})
		f.mu.Lock()
		f.endLocked(api.Report{GrantID: c.grant()})
		f.mu.Unlock()
	}
	return len(lost) > 0
}

// Held lists the grants, in the order in which they were asked for.
func (f *Fake) Held() []Grant {
	f.mu.Lock()
	defer f.mu.Unlock()
	var grants []Grant
	for _, c := range f.claims {
		if c.token != 0 {
			grant := Grant{Resource: c.Resource, Token: c.token, Shared: c.Mode == api.Shared}
			grants = append(grants, grant)
		}
	}
	return grants
}

// Waiting counts the requests that wait in the lock's queue.
func (f *Fake) Waiting(resource string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	count := 0
	for _, c := range f.claims {
		if c.Resource == resource && c.token == 0 {
			count++
		}
	}
	return count
}
