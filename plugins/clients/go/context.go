package leasehold

import "context"

// Context ends with its parent, and with the cause [ErrLost] when the lock is lost or released.
// The guard refers to it until it ends. Its Done and Err, and [context.Cause], read the clock.
func (g *Guard) Context(parent context.Context) context.Context {
	ctx := g.newContext(parent)
	g.detachAtEnd(ctx)
	return ctx
}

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

// attach ends the context when the lock is lost or released.
func (g *Guard) attach(ctx *guardContext) {
	if err := g.register(ctx); err != nil {
		ctx.cancel(err)
	}
}

// register returns the guard's error if it is too late for that.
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

// guardContext checks the lock when it is asked, because after a pause of the process the work may
// run before the timer that reports the loss.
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

// Value takes no lock for the application's keys. Only context.Cause needs a check, and it asks
// for the inner context itself.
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
