package leasehold

import "context"

// Context ends with its parent, and with the cause [ErrLost] when the lock is lost or released.
// The guard refers to it until it ends. Its Done and Err, and [context.Cause], read the clock.
func (g *Guard) Context(parent context.Context) context.Context {
	ctx := g.newContext(parent)
	context.AfterFunc(ctx.Context, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.contexts, ctx)
	})
	return ctx
}

// newContext returns a context that the guard refers to until the lock is lost or released.
func (g *Guard) newContext(parent context.Context) *guardContext {
	inner, cancel := context.WithCancelCause(parent)
	ctx := &guardContext{Context: inner, cancel: cancel, guard: g}
	if err := g.register(ctx); err != nil {
		cancel(err)
	}
	return ctx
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
	guard  *Guard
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
