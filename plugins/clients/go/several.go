// Taking several locks in one call, all or none.
//
// The client acquires the locks one after another, in the order of their names, and releases them
// again if one acquire fails. Every client uses the same order, so two such calls cannot each hold
// a lock that the other waits for.

package leasehold

import (
	"cmp"
	"context"
	"slices"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// maxResources is the limit in all client libraries. It is low because each lock is held, and of no
// use to anybody, while the call waits for the later locks.
const maxResources = 16

// DoAll is like [Client.Do] for the locks that [Client.AcquireAll] takes.
func (c *Client) DoAll(
	ctx context.Context, resources []string, options Options,
	task func(ctx context.Context, held *Guards) error,
) (err error) {
	held, err := c.AcquireAll(ctx, resources, options)
	if err != nil {
		return err
	}
	defer func() { err = withLoss(err, held.endTask(ctx)) }()
	scoped := ctx
	for _, guard := range held.sorted {
		scoped = withScope(scoped, guard)
	}
	return noteFailure(func() error { return task(held.Context(scoped), held) }, held.sorted...)
}

// AcquireAll takes 1 to 16 locks, all or none, which the caller must release. It drops duplicates
// and sorts the names, so two such calls cannot deadlock. [Options.Wait] is for all locks together,
// [Options.Permits] is refused, and the other options apply to each.
func (c *Client) AcquireAll(
	ctx context.Context, resources []string, options Options,
) (*Guards, error) {
	names := slices.Clone(resources)
	slices.Sort(names)
	names = slices.Compact(names)
	if err := cmp.Or(options.validate(), c.validateAll(names, options)); err != nil {
		return nil, err
	}
	waitEnds := time.Now().Add(min(options.Wait, api.Forever))
	held := &Guards{}
	for _, name := range names {
		if options.Wait > 0 {
			// Even if the wait is used up, each remaining lock is tried once.
			options.Wait = max(time.Until(waitEnds), time.Millisecond)
		}
		guard, err := c.acquireNext(ctx, held, name, options)
		if err == nil {
			held = &Guards{sorted: append(held.All(), guard)}
			err = held.Check()
		}
		if err != nil {
			return nil, c.rollBack(ctx, held, err)
		}
	}
	return held, nil
}

func (c *Client) validateAll(names []string, options Options) error {
	if len(names) == 0 || len(names) > maxResources {
		return invalidf("a request for several locks must name 1 to %d different resources, not %d",
			maxResources, len(names))
	}
	if options.Permits != nil {
		return invalidf("Permits is %d, but a request for several locks cannot use semaphores",
			*options.Permits)
	}
	if room := api.MaxHolding - (len(names) - 1); len(options.Holding) > room {
		return invalidf("Holding has %d guards, and with %d resources the limit is %d",
			len(options.Holding), len(names), room)
	}
	if slices.Contains(names, "") {
		return invalidf("one of the resources %q is empty", names)
	}
	for _, name := range names {
		if err := c.validate(name); err != nil {
			return err
		}
	}
	return nil
}

// acquireNext takes one more lock, and names the earlier locks as held so that the service can
// detect a deadlock. It stops waiting when one of the earlier locks is lost.
func (c *Client) acquireNext(
	ctx context.Context, earlier *Guards, name string, options Options,
) (*Guard, error) {
	if len(earlier.sorted) == 0 {
		return c.Acquire(ctx, name, options)
	}
	step, cancel := context.WithCancel(ctx)
	defer cancel()
	options.Holding = slices.Concat(earlier.sorted, options.Holding)
	guard, err := c.Acquire(earlier.Context(step), name, options)
	if err != nil {
		return nil, cmp.Or(ctx.Err(), earlier.Check(), err)
	}
	return guard, nil
}

// rollBack releases what a failed call has taken, and returns the error for its caller.
func (c *Client) rollBack(ctx context.Context, held *Guards, failure error) error {
	if c.activity.isClosed() {
		// Close also makes the earlier locks lost, so the failure may be ErrLost. But a wait that Close
		// has ended must always return the same error.
		failure = closedError()
	}
	_ = held.endTask(ctx) // No work has run, so a loss that shows only now does no harm.
	return failure
}
