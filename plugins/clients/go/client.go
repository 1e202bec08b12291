// Package leasehold takes locks with fencing tokens from a Leasehold service.
//
// Make one [Client] for a process, run work under a lock with [Client.Do], and call [Client.Close]
// before the process ends. Package leaseholdtest has a fake for tests.
package leasehold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// Task is the work under a lock. Its context ends as that of [Guard.Context] does.
//
// A request that the task makes with this context, on its own goroutine and to the same client, has
// the guard added to [Options.Holding]. A request on another goroutine has not, because nothing
// shows that the task waits for it.
type Task func(ctx context.Context, guard *Guard) error

// Client takes locks. Make one for a process, with [New]. Any goroutine may use it.
type Client struct {
	id        string
	timeout   time.Duration
	log       func() *slog.Logger
	service   api.Service
	activity  *activity
	keeper    *keeper
	leftovers *leftovers
	// onGuard shows each new guard to the fake. It is nil in a real client.
	onGuard func(*Guard)
}

// New reads the files of the configuration. It does not call the service.
func New(config Config) (*Client, error) {
	service, err := config.transport()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return newClient(service, config), nil
}

func newClient(service api.Service, config Config) *Client {
	activity := newActivity()
	return &Client{
		id:        config.clientID(),
		timeout:   min(cmp.Or(config.Timeout, defaultTimeout), api.Forever),
		log:       config.logger,
		service:   service,
		activity:  activity,
		keeper:    newKeeper(service, activity, config.logger),
		leftovers: newLeftovers(activity, config.logger),
	}
}

// Acquire takes the lock, which the caller must release. The context ends only the wait.
func (c *Client) Acquire(ctx context.Context, resource string, options Options) (*Guard, error) {
	return c.acquire(ctx, resource, options, 0)
}

// Do runs the task under the lock. It returns [ErrNotAcquired], [ErrDenied] or [ErrUnavailable]
// without running it. After a loss it returns [ErrLost], joined with the error of the task.
// If the context has ended, a slow release is finished in the background.
func (c *Client) Do(ctx context.Context, resource string, options Options, task Task) error {
	guard, err := c.Acquire(ctx, resource, options)
	if err != nil {
		return err
	}
	return run(ctx, guard, task)
}

// RunIfFree runs the task unless the lock is held, and returns whether it did. A wait that would
// deadlock counts as held, and any other refusal is an error. Nobody gets the lock until atLeast
// after its start, even if the task fails or this process dies: the TTL is raised to that.
//
// An exclusive try that an outage has delayed reads the lock's history. It returns false if the
// atLeast of another run has reached into the delay, and an error if the read fails.
func (c *Client) RunIfFree(
	ctx context.Context, resource string, atLeast time.Duration, options Options, task Task,
) (bool, error) {
	began := time.Now()
	guard, err := c.acquire(ctx, resource, options, atLeast)
	if isNotFree(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	hasRun, err := c.hasRunMeanwhile(ctx, guard, options, atLeast, time.Since(began))
	if hasRun || err != nil {
		guard.releaseUnused(ctx)
		return false, err
	}
	return true, run(ctx, guard, task)
}

// run releases the lock even if the task panics.
func run(ctx context.Context, guard *Guard, task Task) (err error) {
	defer func() { err = withLoss(err, guard.endTask(ctx)) }()
	return task(guard.newContext(withScope(ctx, guard)), guard)
}

// withLoss adds a loss to the error of a task, unless the task has returned that very loss.
func withLoss(err, loss error) error {
	if loss == nil || errors.Is(err, loss) {
		return err
	}
	return errors.Join(err, loss)
}

// Close shuts the client down. Waits and new requests fail with [ErrUnavailable], and every guard
// is lost. Close then waits until the work under each lock has ended and released it, and until
// cancelled calls have cleaned up and failed releases have got through. It renews the locks
// meanwhile.
//
// It waits until the context ends, or for [Config.Timeout] if that has no deadline. A lock whose
// work goes on is not released, and ends with its TTL. The result is nil if all locks were freed,
// apart from those that [Client.RunIfFree] keeps on purpose.
func (c *Client) Close(ctx context.Context) error {
	if c.service == nil {
		return nil
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.timeout)
		defer cancel()
	}
	defer c.service.CloseIdleConnections()

	c.activity.close()
	c.keeper.shutDown()
	err := c.activity.wait(ctx)
	unfreed := append(c.keeper.abandon(), c.leftovers.abandon()...)
	slices.Sort(unfreed)
	unfreed = slices.Compact(unfreed)
	if len(unfreed) > 0 {
		return fmt.Errorf("unreleased locks may stay held until their TTL expires (%d, such as %q): %w",
			len(unfreed), unfreed[0], cmp.Or(err, ErrUnavailable))
	}
	if err != nil {
		return fmt.Errorf("cancelled calls have not finished cleaning up: %w", err)
	}
	return nil
}
