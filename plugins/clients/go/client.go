// The Client, its calls for a single lock, and its shutdown.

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

// Task is the work under a lock. Its context ends when the lock is lost or released, like that of
// [Guard.Context].
//
// If the task asks the same client for another lock, with this context and on its own goroutine,
// the guard is added to [Options.Holding] of that request, so that a deadlock is detected. The
// guard is not added on another goroutine, because nothing shows that the task waits for that
// goroutine.
type Task func(ctx context.Context, guard *Guard) error

// Client takes locks. Make one for a process, with [New]. Any goroutine may use it.
type Client struct {
	id      string
	timeout time.Duration
	log     func() *slog.Logger
	// service is the HTTP transport, or the fake of package leaseholdtest.
	service api.Service
	// activity counts what Close waits for.
	activity *activity
	// keeper renews the locks that the client holds.
	keeper *keeper
	// leftovers retries the failed releases, and the failed withdrawals of abandoned acquires.
	leftovers *leftovers
	// onGuard is called with each new guard, so that the fake can make it lose its lock. It is nil in
	// a real client.
	onGuard func(*Guard)
}

// New checks the configuration and reads the files that it names. It does not call the service.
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

// Acquire takes the lock, which the caller must release. The end of the context cancels the
// acquire, but has no effect on a lock that has been returned.
func (c *Client) Acquire(ctx context.Context, resource string, options Options) (*Guard, error) {
	return c.acquire(ctx, resource, options, nil)
}

// Do takes the lock, runs the task, and releases the lock. If it cannot get the lock, it returns an
// error such as [ErrNotAcquired], [ErrDenied] or [ErrUnavailable] without running the task. If the
// lock is lost during the task, it returns [ErrLost], joined with the error of the task. If the
// context has ended, a slow release is finished in the background. If the task returns an error or
// panics while it holds the lock, the release tells the service that the work has failed.
func (c *Client) Do(ctx context.Context, resource string, options Options, task Task) error {
	guard, err := c.Acquire(ctx, resource, options)
	if err != nil {
		return err
	}
	return run(ctx, guard, task)
}

// run calls the task and then releases the lock, even if the task panics.
func run(ctx context.Context, guard *Guard, task Task) (err error) {
	defer func() { err = withLoss(err, guard.endTask(ctx)) }()
	return guard.perform(ctx, task)
}

// perform calls the task under the guard, and leaves the release to the caller.
func (g *Guard) perform(ctx context.Context, task Task) error {
	return noteFailure(func() error { return task(g.newContext(withScope(ctx, g)), g) }, g)
}

// noteFailure calls work, and fails the guards if work has returned an error or has not returned at
// all, as in a panic. After a loss it does not, because the loss has probably caused the error.
func noteFailure(work func() error, guards ...*Guard) error {
	hasSucceeded := false
	defer func() {
		if !hasSucceeded && !slices.ContainsFunc(guards, (*Guard).wasLost) {
			(&Guards{guards}).Fail()
		}
	}()
	err := work()
	hasSucceeded = err == nil
	return err
}

// withLoss adds a loss to the error of a task, unless the task has returned that very loss.
func withLoss(err, loss error) error {
	if loss == nil || errors.Is(err, loss) {
		return err
	}
	return errors.Join(err, loss)
}

// Close shuts the client down. Waits and new requests fail with [ErrUnavailable], and every guard
// reports its lock as lost. Close then waits until the work under each lock has ended and released
// the lock, and until the service has answered the withdrawals of cancelled acquires and the
// retries of failed releases. It renews the locks meanwhile.
//
// Close waits until the context ends, or for [Config.Timeout] if the context has no deadline. A
// lock whose work is still running then is not released, and expires after its TTL. The result is
// nil if all locks were freed.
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
