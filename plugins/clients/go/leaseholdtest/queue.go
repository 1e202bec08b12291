// The lock table of the fake.
//
// All holders and waiters of all locks are in one list, Fake.claims, in their order of arrival.
// After every change, grantLocked goes through the list and grants what it can. A method whose name
// ends in Locked needs the caller to hold Fake.mu.

package leaseholdtest

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/testhook"
)

// maxReleased is how many released grants the fake remembers, in order to tell a repeated release
// from a wrong token. The real service forgets old grants too.
const maxReleased = 10_000

// clockTokens has the last token that any fake has taken from the clock. Several grants can fall
// into one tick of the clock, so without it two fakes could give out the same token.
var clockTokens struct {
	mu   sync.Mutex
	last int64
}

// claim is a request that holds a lock or waits for it.
type claim struct {
	api.Acquire
	// token and slot are set before granted is closed, and are zero until then.
	slot    *int
	token   int64
	granted chan struct{}
	// lose tells the claim's guard that its lock is lost. It is set before hasGuard is closed.
	lose     testhook.Lose
	hasGuard chan struct{}
}

// enqueue adds a claim for the request, which is granted at once if the lock admits it.
func (f *Fake) enqueue(request api.Acquire) (*claim, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.refusals[request.Resource]; err != nil {
		return nil, err
	}
	if err := f.refuseRepeatLocked(request); err != nil {
		return nil, err
	}
	if waitsForOwnPermit(request) {
		return nil, notFree(api.CodeWouldDeadlock, request.Resource, nil)
	}
	c := &claim{Acquire: request, granted: make(chan struct{}), hasGuard: make(chan struct{})}
	f.claims = append(f.claims, c)
	f.grantLocked()
	return c, nil
}

// giveUp takes a claim out of the queue and returns its refusal, or nil if it has been granted.
func (f *Fake) giveUp(c *claim) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.token != 0 {
		return nil
	}
	var holders []api.Holder
	for _, other := range f.holdersLocked(c.Resource) {
		holders = append(holders, api.Holder{ClientID: other.ClientID})
	}
	f.removeLocked(c.RequestID)
	if c.Wait > 0 {
		return notFree(api.CodeWaitTimeout, c.Resource, holders)
	}
	return notFree(api.CodeHeld, c.Resource, holders)
}

// attachGuard is called by a client when it has made the guard for a grant.
func (f *Fake) attachGuard(token int64, lose testhook.Lose) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.claims {
		if c.token == token {
			c.lose = lose
			close(c.hasGuard)
		}
	}
}

func (c *claim) grant() api.GrantID { return api.GrantID{Resource: c.Resource, Token: c.token} }

// holderOf returns nil if the grant is not held.
func (f *Fake) holderOf(grant api.GrantID) *claim {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.claims {
		if c.grant() == grant {
			return c
		}
	}
	return nil
}

// release ends the grant and remembers it as released. It reports whether the grant was held.
func (f *Fake) release(report api.Report) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.endLocked(report) {
		return false
	}
	if len(f.released) == maxReleased {
		f.released = f.released[1:]
	}
	f.released = append(f.released, report.GrantID)
	return true
}

func (f *Fake) wasReleased(grant api.GrantID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Contains(f.released, grant)
}

// endLocked ends the grant and passes the lock on. It reports whether the grant was held.
func (f *Fake) endLocked(report api.Report) bool {
	i := slices.IndexFunc(f.claims, func(c *claim) bool { return c.grant() == report.GrantID })
	if i >= 0 {
		f.rememberLocked(f.claims[i], report)
		f.removeLocked(f.claims[i].RequestID)
	}
	return i >= 0
}

// removeLocked takes a request out of the table, whether it waits or holds, and passes the lock on.
func (f *Fake) removeLocked(requestID string) {
	f.claims = slices.DeleteFunc(f.claims, func(c *claim) bool { return c.RequestID == requestID })
	f.grantLocked()
}

// grantLocked grants the waiting claims that fit beside the holders. For each lock it stops at the
// first claim that does not fit, so nobody overtakes a waiter.
func (f *Fake) grantLocked() {
	hasWaiter := map[string]bool{}
	for _, c := range f.claims {
		if c.token != 0 || hasWaiter[c.Resource] {
			continue
		}
		holders := f.holdersLocked(c.Resource)
		if !c.fitsBeside(holders) {
			hasWaiter[c.Resource] = true
			continue
		}
		if c.Permits > 0 {
			c.slot = lowestFreeSlot(holders)
		}
		c.token = f.nextTokenLocked()
		close(c.granted)
	}
}

func (f *Fake) nextTokenLocked() int64 {
	if !f.ClockTokens {
		f.lastToken++
		return f.lastToken
	}
	clockTokens.mu.Lock()
	defer clockTokens.mu.Unlock()
	clockTokens.last = max(clockTokens.last+1, time.Now().UnixMicro())
	return clockTokens.last
}

func (f *Fake) holdersLocked(resource string) []*claim {
	var holders []*claim
	for _, c := range f.claims {
		if c.Resource == resource && c.token != 0 {
			holders = append(holders, c)
		}
	}
	return holders
}

func (c *claim) fitsBeside(holders []*claim) bool {
	if c.Permits > 0 && len(holders) >= c.Permits {
		return false
	}
	return len(holders) == 0 || !holders[0].Mode.Excludes(c.Mode)
}

func lowestFreeSlot(holders []*claim) *int {
	slot := 0
	hasSlot := func(holder *claim) bool { return holder.slot != nil && *holder.slot == slot }
	for slices.ContainsFunc(holders, hasSlot) {
		slot++
	}
	return &slot
}

// waitsForOwnPermit reports whether the caller would wait for a semaphore whose permits it all
// holds.
func waitsForOwnPermit(request api.Acquire) bool {
	own := 0
	for _, grant := range request.Holding {
		if grant.Resource == request.Resource {
			own++
		}
	}
	return request.Wait > 0 && request.Permits > 0 && own >= request.Permits
}

func notFree(code, resource string, holders []api.Holder) error {
	detail := fmt.Sprintf("the lock %q is held", resource)
	return &api.Problem{Status: http.StatusConflict, Code: code, Detail: detail, Holders: holders}
}
