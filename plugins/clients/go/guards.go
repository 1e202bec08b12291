// The handle on several locks that [Client.AcquireAll] has taken together.

package leasehold

import (
	"cmp"
	"context"
	"slices"
	"sync"
)

// Guards are several locks that were taken together. They count as lost as soon as one lock is
// lost. Any goroutine may use them. The zero value is lost.
type Guards struct {
	sorted []*Guard
}

// All returns the guards, sorted by resource. Give their fencing tokens to the storage in this
// order.
func (g *Guards) All() []*Guard { return slices.Clone(g.sorted) }

// Guard returns the guard of one resource, or [ErrInvalid] if the resource is not among the locks.
func (g *Guards) Guard(resource string) (*Guard, error) {
	var names []string
	for _, guard := range g.sorted {
		if guard.Resource() == resource {
			return guard, nil
		}
		names = append(names, guard.Resource())
	}
	return nil, invalidf("the resource %q is not one of the acquired locks %q", resource, names)
}

// Check returns [ErrLost] unless all locks are valid now.
func (g *Guards) Check() error {
	if len(g.sorted) == 0 {
		return neverAcquiredError()
	}
	for _, guard := range g.sorted {
		if err := guard.Check(); err != nil {
			return err
		}
	}
	return nil
}

// Context is like [Guard.Context], and ends when any of the locks is lost or released.
func (g *Guards) Context(parent context.Context) context.Context {
	ctx := newGuardContext(parent, g)
	for _, guard := range g.sorted {
		guard.attach(ctx)
		guard.detachAtEnd(ctx)
	}
	return ctx
}

// Fail calls [Guard.Fail] for every lock.
func (g *Guards) Fail() {
	for _, guard := range g.sorted {
		guard.Fail()
	}
}

// Release frees every lock as [Guard.Release] does, and returns [ErrLost] if one was lost first.
func (g *Guards) Release() error { return g.releaseEach((*Guard).Release) }

func (g *Guards) endTask(ctx context.Context) (loss error) {
	return g.releaseEach(func(guard *Guard) error { return guard.endTask(ctx) })
}

// releaseEach runs the releases concurrently, so that their timeouts do not add up in an outage.
func (g *Guards) releaseEach(release func(*Guard) error) error {
	losses := make([]error, len(g.sorted))
	var releases sync.WaitGroup
	for i, guard := range g.sorted {
		releases.Go(func() {
			losses[i] = release(guard)
		})
	}
	releases.Wait()
	return cmp.Or(losses...)
}
