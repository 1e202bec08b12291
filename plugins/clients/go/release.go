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

// Release frees a lock by its name and token, also if another process has taken it. It reports
// false if the grant was released before, perhaps by a retry within this call. It returns [ErrLost]
// if the grant has ended in another way, or the token is not that of this lock and principal.
// Nothing is repeated in the background, so call again after [ErrUnavailable].
//
// A guard of the grant is lost: at once in this client, and elsewhere at its next renewal.
func (c *Client) Release(ctx context.Context, resource string, token int64) (bool, error) {
	if token < 1 {
		return false, invalidf("the token is %d, and must be at least 1", token)
	}
	if err := cmp.Or(c.validate(resource, 0), ctx.Err()); err != nil {
		return false, err
	}
	if c.activity.isClosed() {
		return false, closedError()
	}
	grant := api.GrantID{Resource: resource, Token: token}
	if own := c.keeper.find(grant); own != nil {
		// The guard is lost first, so that it is never valid beside a successor.
		own.lose(api.ReleasedByToken())
		if errors.Is(context.Cause(ctx), own.Check()) {
			// The context is that guard's own, and its end must not stop the release.
			var cancel context.CancelFunc
			ctx, cancel = withDeadlineOnly(ctx)
			defer cancel()
		}
	}
	isReleased, err := c.service.ReleaseByToken(ctx, grant, time.Now().Add(c.timeout))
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

// Release frees the lock, and returns [ErrLost] if it was lost first. A second call does nothing.
// If the service cannot be reached within 5 s, that is logged, and the release is repeated in the
// background until the service answers or the client has closed.
// In a task of [Client.RunIfFree], it frees the lock without waiting for atLeast.
// The request has the values of the context with which the lock was acquired, such as its trace.
func (g *Guard) Release() error { return g.ReleaseContext(cmp.Or(g.origin, context.Background())) }

// ReleaseContext is like [Guard.Release], but returns the context's error as soon as that ends.
// The release is then finished in the background, and [Client.Close] waits for it.
// The guard's own context ends with the release, so only its deadline counts.
func (g *Guard) ReleaseContext(ctx context.Context) error {
	if g.isReleased.Swap(true) {
		return nil
	}
	s := g.update(func(r *renewal.Renewal, now clock.Instant) {
		r.WaiveAtLeast()
		r.EndWork(now)
	})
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

func withDeadlineOnly(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(context.WithoutCancel(ctx), deadline)
	}
	return context.WithCancel(context.WithoutCancel(ctx))
}

// endTask releases the lock or keeps it for atLeast, unless the task has released it.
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

// releaseUnused frees a lock under which no work has run, without waiting for atLeast.
func (g *Guard) releaseUnused(ctx context.Context) {
	g.update(func(r *renewal.Renewal, _ clock.Instant) { r.WaiveAtLeast() })
	_ = g.endTask(ctx) // Without work, a loss does no harm.
}

// release follows the end of the work. If the context leaves the release to the background,
// pending is a channel that is closed at its end.
func (g *Guard) release(ctx context.Context, s snapshot) (pending <-chan struct{}, loss error) {
	if g.client == nil {
		return nil, s.err
	}
	loss = s.loss()
	g.logLoss(loss)
	if s.renewal.Phase() == renewal.Kept {
		// The keeper has forgotten a lock that was lost for want of renewals.
		g.client.keeper.add(g)
	}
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
		_ = g.recordRelease(err) // Only the log is left to hear of a loss.
	})
}

func (g *Guard) sendRelease(ctx context.Context) error {
	// The caller is not kept for longer than the lock would last by itself.
	timeout := min(g.grant.TTL.Duration(), transport.AttemptMax)
	return releaseFailure(g.client.service.Release(ctx, g.grant.GrantID, time.Now().Add(timeout)))
}

// releaseFailure counts not_found as no answer, because a release gets that only at a wrong route.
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
	// An expiry after the validity has come after the work too.
	if !hadEnded || (problem.How == "expired" && s.renewal.Validity(s.now) == 0) {
		return nil
	}
	loss := lostError(g.Resource(), problem)
	g.logLoss(loss)
	return loss
}

// repeatRelease leaves a failed release to the client's queue. Call it before the grant is
// abandoned, so that [Client.Close] always has something to wait for.
func (g *Guard) repeatRelease() {
	// The work may release a lock whose longest hold has failed to.
	if !g.isLeftover.Swap(true) {
		g.client.leftovers.add(leftover{g.Resource(), g.free})
	}
}

func (g *Guard) free(ctx context.Context, timeout time.Duration) error {
	_, err := g.client.service.ReleaseByToken(ctx, g.grant.GrantID, time.Now().Add(timeout))
	if err = releaseFailure(err); err == nil || endsGrant(err) {
		g.update(func(r *renewal.Renewal, _ clock.Instant) { r.Released() })
	}
	return err
}

func endsGrant(err error) bool {
	problem, ok := api.AsProblem(err)
	return ok && problem.EndsGrant()
}
