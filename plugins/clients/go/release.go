// Releasing a lock, either through its guard or by its name and token.
//
// A guard's release first marks the work as ended, so that the guard stops reporting the lock as
// held before anybody else can get it. The caller's goroutine then sends the request. If the
// caller's context ends, the request is finished in the background. If the request gets no final
// answer, it becomes a leftover, which the client retries until the service answers.
//
// A release also reports how the work has ended. See Guard.report.

package leasehold

import (
	"cmp"
	"context"
	"errors"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/renewal"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

// Release frees a lock by its name and token, even if another process has taken it. It reports
// false if the grant was released before, perhaps by a retry within this call. It returns [ErrLost]
// if the grant has ended in another way, or if the token belongs to another lock or another
// principal (authenticated identity). Nothing is retried in the background, so call again after
// [ErrUnavailable].
//
// The guard of the grant reports a loss: at once if it belongs to this client, and otherwise at its
// next renewal.
func (c *Client) Release(ctx context.Context, resource string, token int64) (bool, error) {
	if token < 1 {
		return false, invalidf("the token is %d, and must be at least 1", token)
	}
	if err := cmp.Or(c.validate(resource), ctx.Err()); err != nil {
		return false, err
	}
	if c.activity.isClosed() {
		return false, closedError()
	}
	grant := api.GrantID{Resource: resource, Token: token}
	if own := c.keeper.find(grant); own != nil {
		// The guard is lost before the request is sent, so that it never reports the lock as held while
		// the next holder has it.
		own.lose(api.ReleasedByToken())
		if errors.Is(context.Cause(ctx), own.Check()) {
			// The caller has passed that guard's own context, which the loss has just cancelled. That
			// must not stop the release.
			var cancel context.CancelFunc
			ctx, cancel = withDeadlineOnly(ctx)
			defer cancel()
		}
	}
	report := api.Report{GrantID: grant}
	isReleased, err := c.service.ReleaseByToken(ctx, report, time.Now().Add(c.timeout))
	if err != nil {
		return false, cmp.Or(ctx.Err(), releaseError(resource, err))
	}
	return isReleased, nil
}

func releaseError(resource string, err error) error {
	problem, ok := api.AsProblem(err)
	switch {
	case ok && problem.EndsGrant():
		return lostError(resource, problem)
	case ok && problem.Code == api.CodeShed:
		return problemError(ErrUnavailable, problem, problem.Detail)
	}
	return publicError(err)
}

// Fail makes the release tell the service that the work has failed. Call it after [Client.Acquire],
// or in a task that fails without returning an error. After the release it does nothing.
func (g *Guard) Fail() {
	if !g.isReleased.Load() {
		g.hasFailed.Store(true)
	}
}

// report returns what the release says. A run that has lost its lock counts as failed, whether by
// an expiry, [Options.MaxHold] or [Client.Close], because it may have been cut short.
func (g *Guard) report() api.Report {
	report := api.Report{GrantID: g.grant.GrantID}
	if !g.isRun {
		report.HasFailureHeader = g.hasFailed.Load() && !g.isTerm.Load()
		return report
	}
	if g.hasFailed.Load() || g.wasLost() {
		report.Outcome = api.Failed
	} else if !g.waivesAtLeast.Load() {
		report.Outcome = api.Succeeded
	}
	if g.waivesAtLeast.Load() {
		report.AtLeast = new(api.Millis(0))
	}
	return report
}

// wasLost reports whether the lock was lost. Unlike [Guard.Check], it counts no release as a loss.
func (g *Guard) wasLost() bool {
	s := g.snapshot()
	return s.loss() != nil
}

// Release frees the lock, and returns [ErrLost] if it was lost first. A second call does nothing.
// If the service cannot be reached within 5 s, or within the TTL if that is shorter, the failure is
// logged, and the release is retried in the background until the service answers or the client has
// closed.
//
// In a task of [Client.RunIfFree], Release ends the run and cancels its atLeast. The run then has
// no outcome, whatever the task returns, unless [Guard.Fail] was called first. The request has the
// values of the context with which the lock was acquired, such as its trace.
func (g *Guard) Release() error { return g.ReleaseContext(cmp.Or(g.origin, context.Background())) }

// ReleaseContext is like [Guard.Release], but returns the context's error as soon as the context
// ends. The release is then finished in the background, and [Client.Close] waits for it.
//
// The release itself cancels the guard's own contexts. If ctx is one of them, only its deadline
// counts.
func (g *Guard) ReleaseContext(ctx context.Context) error {
	if g.isReleased.Swap(true) {
		return nil
	}
	g.waivesAtLeast.Store(true)
	s := g.update((*renewal.Renewal).EndWork)
	if errors.Is(context.Cause(ctx), s.err) {
		var cancel context.CancelFunc
		ctx, cancel = withDeadlineOnly(ctx)
		defer cancel()
	}
	pending, loss := g.release(ctx, s)
	if pending != nil {
		return cmp.Or(loss, ctx.Err())
	}
	return loss
}

// withDeadlineOnly returns a context with the values and the deadline of ctx, but not its
// cancellation.
func withDeadlineOnly(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(context.WithoutCancel(ctx), deadline)
	}
	return context.WithCancel(context.WithoutCancel(ctx))
}

// endTask releases the lock when a task has ended, unless the task has done so itself.
func (g *Guard) endTask(ctx context.Context) (loss error) {
	if g.isReleased.Swap(true) {
		return nil
	}
	pending, loss := g.release(ctx, g.update((*renewal.Renewal).EndWork))
	if pending != nil {
		clock.Await(context.Background(), pending, cleanUpGrace)
	}
	return loss
}

// release sends the release, unless the snapshot s, taken at the end of the work, shows that the
// grant has already ended. If the context has ended, the release goes on in the background, and
// pending is closed when it is over.
func (g *Guard) release(ctx context.Context, s snapshot) (pending <-chan struct{}, loss error) {
	if g.client == nil {
		return nil, s.err
	}
	loss = s.loss()
	g.logLoss(loss)
	if s.renewal.Phase() != renewal.Releasing {
		g.client.keeper.replan(g)
		return nil, loss
	}
	if ctx.Err() != nil {
		return g.releaseInBackground(ctx), loss
	}
	err := g.sendRelease(ctx)
	if err != nil && !endsGrant(err) && ctx.Err() != nil {
		return g.releaseInBackground(ctx), loss
	}
	return nil, cmp.Or(loss, g.recordRelease(err))
}

func (g *Guard) releaseInBackground(ctx context.Context) <-chan struct{} {
	return g.client.activity.goTracked(func() {
		err := g.sendRelease(context.WithoutCancel(ctx))
		_ = g.recordRelease(err) // It logs a loss, and no caller is left to tell.
	})
}

func (g *Guard) sendRelease(ctx context.Context) error {
	// The caller does not wait for longer than the lock would take to expire.
	timeout := min(g.grant.TTL.Duration(), transport.AttemptMax)
	return releaseFailure(g.client.service.Release(ctx, g.report(), time.Now().Add(timeout)))
}

// releaseFailure turns the code not_found into a plain error, which counts as no answer. A release
// gets that code only if it was sent to a wrong route, so the code must not pass for the end of the
// grant.
func releaseFailure(err error) error {
	if problem, ok := api.AsProblem(err); ok && problem.Code == "not_found" {
		return errors.New(problem.Error())
	}
	return err
}

// recordRelease applies and logs the outcome of a release. It returns a loss that the answer shows.
func (g *Guard) recordRelease(err error) error {
	defer g.client.keeper.replan(g)
	if err != nil && !endsGrant(err) {
		g.client.log().Warn(messageReleaseFailed, "resource", g.Resource(), "error", err)
		if !api.IsDefinite(err) {
			g.repeatRelease()
		}
		g.update(func(r *renewal.Renewal, _ clock.Instant) { r.Abandon() })
		return nil
	}
	s := g.update(func(r *renewal.Renewal, _ clock.Instant) { r.Released() })
	problem, hadEnded := api.AsProblem(err)
	// If the grant has expired and the validity is over too, the expiry is no loss. The work had
	// ended while the lock was valid, or else the guard has already reported the loss.
	if !hadEnded || (problem.How == "expired" && s.renewal.Validity(s.now) == 0) {
		return nil
	}
	loss := lostError(g.Resource(), problem)
	g.logLoss(loss)
	return loss
}

// repeatRelease queues a failed release for retries in the background. Call it before
// Renewal.Abandon, which makes the keeper drop the lock. Otherwise [Client.Close] could find
// nothing to wait for in between.
func (g *Guard) repeatRelease() {
	// A release can fail twice: first the keeper's after MaxHold, and then the holder's own.
	if !g.isLeftover.Swap(true) {
		g.client.leftovers.add(leftover{g.Resource(), g.free})
	}
}

// free is one background retry of the release.
func (g *Guard) free(ctx context.Context, timeout time.Duration) error {
	_, err := g.client.service.ReleaseByToken(ctx, g.report(), time.Now().Add(timeout))
	if err = releaseFailure(err); err == nil || endsGrant(err) {
		g.update(func(r *renewal.Renewal, _ clock.Instant) { r.Released() })
	}
	return err
}

func endsGrant(err error) bool {
	problem, ok := api.AsProblem(err)
	return ok && problem.EndsGrant()
}
