// Takes back an acquire that was cancelled, or whose outcome is unknown.
//
// The service may have queued or granted such a request, and the lock would then be held by nobody
// until its TTL ends. So the client withdraws the request by its id, in the background. That ends
// the request whether it waits, holds the lock or has not arrived yet. A withdrawal that gets no
// final answer is handed to the client's leftovers, which retry it.

package leasehold

import (
	"context"
	"errors"
	"net/http"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

// cleanUpTimeout leaves time for an attempt to time out at a frozen server, and for a retry at the
// next server.
const cleanUpTimeout = 2500 * time.Millisecond

var (
	errTooManyCleanUps = errors.New("too many clean-ups are running")
	// errRunNotWithdrawn is a Problem, so that it counts as a final answer.
	errRunNotWithdrawn = &api.Problem{
		Status: http.StatusNotFound, Code: "not_found", Detail: "a gateway refuses /v1/withdraw",
	}
)

// withdrawal is the clean-up of one acquire that may have left a place in the queue or a grant.
type withdrawal struct {
	client *Client
	// request is the acquire without its wait, so that a repeat of it is answered at once.
	request api.Acquire
	// batchEnded is nil unless the caller gave up while the acquire was in flight in a batch with
	// other calls. The channel is closed when that batch has ended.
	batchEnded <-chan struct{}
	// wasMisdirected is set if every attempt of this client so far has failed in a way that points to
	// a wrong setting, such as a bad certificate. Retries would be in vain then, and would hold up
	// [Client.Close].
	wasMisdirected bool
	// grant is set once the fallback, freeInSteps, has found the request's grant by repeating the
	// acquire. A retry then only releases that grant, because another repeat would renew it.
	grant *api.Report
}

// start makes the first try in the background, with the values of the caller's context. If the
// caller has cancelled, start waits briefly for the outcome, because the process may be about to
// exit.
func (w *withdrawal) start(ctx context.Context) {
	done, ok := w.client.activity.goCleanUp(func() {
		if w.batchEnded != nil {
			// This extra withdrawal does not wait for the batch, so that a slow batch does not keep the
			// lock held. Its outcome is ignored, because the withdrawal after the batch is the reliable
			// one.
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

// free makes one try to end the request, with retries until the timeout.
func (w *withdrawal) free(ctx context.Context, timeout time.Duration) error {
	if w.batchEnded != nil {
		// A withdrawal can arrive before the batch, and the service remembers only a limited number of
		// such withdrawals. Only a withdrawal after the batch is sure to end the request.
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
	if w.request.Job != nil {
		// If the acquire has never arrived, the fallback's repeat would begin a run that nobody works
		// on, and so use up the job's period.
		return errRunNotWithdrawn
	}
	// A gateway lacks the route for withdrawals. The fallback gets a whole timeout of its own,
	// because on a slow network the rest of the first timeout might never suffice.
	return w.freeInSteps(ctx, time.Now().Add(timeout))
}

// freeInSteps ends the request without the route for withdrawals. It cancels the wait. If the
// request was not in the queue, it repeats the acquire, which returns the request's grant or makes
// a new one, and releases that grant.
func (w *withdrawal) freeInSteps(ctx context.Context, deadline time.Time) error {
	service := w.client.service
	wasQueued, err := service.CancelWait(ctx, w.request, deadline)
	if err != nil || wasQueued {
		return err
	}
	// This exempts the repeat from the transport's limit on concurrent acquires, because a clean-up
	// must not queue behind other acquires.
	w.request.IsWaiter = true
	grant, _, err := service.Acquire(ctx, func() api.Acquire { return w.request }, deadline)
	if problem, ok := api.AsProblem(err); ok && (problem.Code == api.CodeHeld || problem.EndsGrant()) {
		return nil
	}
	if err != nil {
		return err
	}
	w.grant = &api.Report{GrantID: grant.GrantID}
	return service.Release(ctx, *w.grant, deadline)
}
