// Contexts that end when a lock is lost or released.
//
// A guard keeps a set of its contexts, and cancels them when its lock ends. That alone would be too
// late after a pause of the process, because the work may run again before the timer that notices
// the loss. So such a context also checks its lock against the clock whenever it is asked.

package leasehold

import "context"

// Context returns a context that ends with its parent, and with the cause [ErrLost] when the lock
// is lost or released. The guard keeps a reference to the context until the context ends.
//
// Done, Err and [context.Cause] read the clock, so they report a loss even straight after a pause
// of the process.
func (g *Guard) Context(parent context.Context) context.Context {
	ctx := g.newContext(parent)
	g.detachAtEnd(ctx)
	return ctx
}

// detachAtEnd makes the guard forget the context once the context ends. Otherwise a lock that is
// held for long would keep every context that was ever made for it.
func (g *Guard) detachAtEnd(ctx *guardContext) {
	context.AfterFunc(ctx.Context, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.contexts, ctx)
	})
}

// newContext returns a context that the guard refers to until the lock is lost or released.
func (g *Guard) newContext(parent context.Context) *guardContext {
	ctx := newGuardContext(parent, g)
	g.attach(ctx)
	return ctx
}

// attach makes the context end when the lock is lost or released, which may be at once.
func (g *Guard) attach(ctx *guardContext) {
	if err := g.register(ctx); err != nil {
		ctx.cancel(err)
	}
}

// register adds the context to the guard's set. If the lock is already lost or released, it returns
// the guard's error instead.
func (g *Guard) register(ctx *guardContext) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err != nil {
		return g.err
	}
	if g.contexts == nil {
		g.contexts = map[*guardContext]struct{}{}
	}
	g.contexts[ctx] = struct{}{}
	return nil
}

// guardContext is a cancellable context that checks its lock before it says whether it has ended.
type guardContext struct {
	context.Context
	cancel context.CancelCauseFunc
	guard  checker
}

// checker is a [Guard] or [Guards].
type checker interface{ Check() error }

func newGuardContext(parent context.Context, guard checker) *guardContext {
	inner, cancel := context.WithCancelCause(parent)
	return &guardContext{Context: inner, cancel: cancel, guard: guard}
}

func (c *guardContext) Done() <-chan struct{} {
	c.check()
	return c.Context.Done()
}

func (c *guardContext) Err() error {
	c.check()
	return c.Context.Err()
}

// Value checks the lock only for context.Cause, which calls Value with a private key to find the
// inner context. A lookup of the application's own keys does not take the guard's mutex.
func (c *guardContext) Value(key any) any {
	value := c.Context.Value(key)
	if value == c.Context {
		c.check()
	}
	return value
}

func (c *guardContext) check() {
	if err := c.guard.Check(); err != nil {
		c.cancel(err)
	}
}
