package leaseholdtest

import (
	"fmt"
	"net/http"
	"slices"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/testhook"
)

// claim is a request that holds a lock or waits for it.
type claim struct {
	api.Acquire
	// token is set before granted is closed, and is zero until then.
	token   int64
	granted chan struct{}
	// lose is set before hasGuard is closed.
	lose     testhook.Lose
	hasGuard chan struct{}
}

func (f *Fake) enqueue(request api.Acquire) (*claim, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.refusals[request.Resource]; err != nil {
		return nil, err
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
	for _, other := range f.claims {
		if other.Resource == c.Resource && other.token != 0 {
			holders = append(holders, api.Holder{ClientID: other.ClientID})
		}
	}
	f.claims = slices.DeleteFunc(f.claims, func(other *claim) bool { return other == c })
	f.grantLocked()
	if c.Wait > 0 {
		return notFree(api.CodeWaitTimeout, c.Resource, holders)
	}
	return notFree(api.CodeHeld, c.Resource, holders)
}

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

func (f *Fake) release(token int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.claims = slices.DeleteFunc(f.claims, func(c *claim) bool { return c.token == token })
	f.grantLocked()
}

// grantLocked grants each claim that no earlier one excludes, so readers do not overtake a writer.
func (f *Fake) grantLocked() {
	for i, c := range f.claims {
		excludes := func(earlier *claim) bool {
			return earlier.Resource == c.Resource && earlier.Mode.Excludes(c.Mode)
		}
		if c.token == 0 && !slices.ContainsFunc(f.claims[:i], excludes) {
			f.lastToken++
			c.token = f.lastToken
			close(c.granted)
		}
	}
}

func notFree(code, resource string, holders []api.Holder) error {
	detail := fmt.Sprintf("%q is held", resource)
	return &api.Problem{Status: http.StatusConflict, Code: code, Detail: detail, Holders: holders}
}
