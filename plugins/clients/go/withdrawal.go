package leasehold

import (
	"context"
	"errors"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

// It is long enough to pass over a frozen server.
const cleanUpTimeout = 2500 * time.Millisecond

var errTooManyCleanUps = errors.New("too many clean-ups are running")

// withdrawal is the clean-up of an acquire that may have left a place in line or a grant.
type withdrawal struct {
	client *Client
	// request has no wait.
	request api.Acquire
	// batchEnded is nil unless the request was abandoned in a batch.
	batchEnded <-chan struct{}
	// wasMisdirected is set if the client has only ever met what points to a wrong configuration.
	// Repeats would be in vain then, and would hold up [Client.Close].
	wasMisdirected bool
	// grant is nil until it is found. Finding it again would renew it.
	grant *api.GrantID
}

// start makes the first try in the background, with the values of the caller's context.
func (w *withdrawal) start(ctx context.Context) {
	done, ok := w.client.activity.goCleanUp(func() {
		if w.batchEnded != nil {
			// The withdrawal after the batch decides, and this one only frees the lock sooner.
			early := withdrawal{client: w.client, request: w.request}
			_ = early.free(context.WithoutCancel(ctx), cleanUpTimeout)
		}
		if err := w.free(context.WithoutCancel(ctx), cleanUpTimeout); err != nil {
			w.noteFailure(err)
		}
	})
	if !ok {
		w.noteFailure(errTooManyCleanUps)
		return
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		clock.Await(context.Background(), done, cleanUpGrace)
	}
}

func (w *withdrawal) noteFailure(err error) {
	w.client.log().Warn("leasehold: withdrawing an abandoned acquire failed, "+
		"so the lock may stay held until a repeat succeeds or its TTL expires",
		"resource", w.request.Resource, "error", err)
	if !api.IsDefinite(err) && !w.wasMisdirected {
		w.client.leftovers.add(leftover{w.request.Resource, w.free})
	}
}

func (w *withdrawal) free(ctx context.Context, timeout time.Duration) error {
	if w.batchEnded != nil {
		// A withdrawal can overtake the batch, and the service remembers only a few that have.
		<-w.batchEnded
	}
	service := w.client.service
	deadline := time.Now().Add(timeout)
	if w.grant != nil {
		return service.Release(ctx, *w.grant, deadline)
	}
	if err := service.Withdraw(ctx, w.request, deadline); !errors.Is(err, api.ErrRouteRefused) {
		return err
	}
	// On a slow network, what is left of the time might never suffice.
	return w.freeInSteps(ctx, time.Now().Add(timeout))
}

// freeInSteps leaves the queue. If the request is not there, a repeat of it finds its grant, or
// makes one.
func (w *withdrawal) freeInSteps(ctx context.Context, deadline time.Time) error {
	service := w.client.service
	wasQueued, err := service.CancelWait(ctx, w.request, deadline)
	if err != nil || wasQueued {
		return err
	}
	// A clean-up must not queue behind acquires, so this repeat takes no turn.
	w.request.IsWaiter = true
	grant, _, err := service.Acquire(ctx, func() api.Acquire { return w.request }, deadline)
	if problem, ok := api.AsProblem(err); ok && (problem.Code == api.CodeHeld || problem.EndsGrant()) {
		return nil
	}
	if err != nil {
		return err
	}
	w.grant = &grant.GrantID
	return service.Release(ctx, *w.grant, deadline)
}
