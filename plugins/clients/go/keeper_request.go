// One request of the keeper, which renews a client's locks: how the request is sent, and how its
// outcome is applied to those locks.
//
// The request is not retried here. A failure puts each lock into a backoff, after which the keeper
// (keeper.go) takes the lock into a new request. A request whose timeout has passed is overdue. It
// counts as failed, but stays open, because on a slow network its late answer may still renew the
// locks.

package leasehold

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/renewal"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

// timeoutShare is the timeout of a request, as a share of the shortest TTL in it. A renewal is due
// with two thirds of the TTL left, so three attempts fit in before the lock is lost.
const timeoutShare = 1.0 / 5

// renewalRequest is one HTTP request of the keeper. It is a batch if it renews several locks.
type renewalRequest struct {
	guards []*Guard
	// counter points to the keeper's count that includes this request: k.open, or k.openFallbacks for
	// a renewal that is retried outside a batch because it got no answer.
	counter *int
	began   clock.Instant
	hangUp  context.CancelFunc
	// isOverdue is set once the timeout has been applied to the locks as a failure.
	isOverdue bool
}

// send makes the request and waits for its end. For an overdue request, the outcome is applied to
// its locks twice: at the timeout, and at the end.
func (k *keeper) send(r *renewalRequest) {
	ctx, hangUp := context.WithCancel(context.Background())
	defer hangUp()
	r.began, r.hangUp = clock.Now(), hangUp
	limits := api.Limits{Timeout: transport.AttemptMax}
	limits.OnOverdue = func(failure error) { k.settle(r, nil, failure, true) }
	operations := make([]api.Operation, len(r.guards))
	for i, g := range r.guards {
		operations[i] = api.Operation{Verb: api.Renew, GrantID: g.grant.GrantID}
		ttl := g.grant.TTL.Duration()
		limits.Timeout = min(limits.Timeout, renewal.Share(ttl, timeoutShare))
		limits.HangUpAfter = max(limits.HangUpAfter, ttl)
	}
	results, err := k.service.Keep(ctx, operations, limits)
	k.settle(r, results, err, false)
}

// settle applies the results or the failure of a request to its locks, and plans their next steps.
// staysOpen is set for the call at the timeout.
//
// If a gateway has refused a batch as a whole, the locks are due again at once, in batches of a
// quarter of the size. So the keeper soon finds a size that passes, or sends each lock alone.
func (k *keeper) settle(r *renewalRequest, results []api.Result, failure error, staysOpen bool) {
	o := outcome{results: results, failure: failure, isLate: r.isOverdue, jitter: rand.Float64()}
	isRefused := errors.Is(failure, api.ErrRouteRefused)
	// The renewals are applied under the keeper's mutex. So locks that are lost together make one
	// line in the log, before each of their holders can log a line of its own.
	k.update(func() {
		if o.isLate {
			k.overdue = slices.DeleteFunc(k.overdue, func(other *renewalRequest) bool { return other == r })
		} else {
			*r.counter--
		}
		if staysOpen {
			r.isOverdue = true
			k.overdue = append(k.overdue, r)
		}
		for i, g := range r.guards {
			switch {
			// The timeout has already counted as this request's failure.
			case o.isLate && failure != nil:
			case isRefused:
				g.update((*renewal.Renewal).Resend)
			default:
				o.applyRenewal(g, i)
			}
			k.plan(g)
		}
		if isRefused {
			// The refusal of an older, larger batch must not raise the size again.
			k.batchSize = min(k.batchSize, max(len(r.guards)/4, 1))
			k.fullSizeAt = k.now + transport.PauseMax
		}
	})
	o.log(k.log())
}

// canHelp reports whether the answer to the request can still lengthen the validity of any lock.
func (r *renewalRequest) canHelp() bool {
	return slices.ContainsFunc(r.guards, func(g *Guard) bool {
		s := g.snapshot()
		return s.renewal.CanGainFrom(s.now, r.began)
	})
}

// outcome is how a request has ended. It also collects the lines that are logged afterwards.
type outcome struct {
	// results is nil if there is a failure.
	results []api.Result
	failure error
	// isLate is set if the request's timeout has already been applied as a failure.
	isLate bool
	// jitter scales the backoff. All locks of the request get the same value, so that their retries
	// are due together and share a batch again.
	jitter float64

	uncertain, failedAgain, heldAgain tally
}

// applyRenewal applies the outcome of renewal i, and notes any change for the log.
func (o *outcome) applyRenewal(g *Guard, i int) {
	wasFailing := false
	s := g.update(func(r *renewal.Renewal, now clock.Instant) {
		wasFailing = r.Failure() != nil
		if o.failure != nil {
			// The request has failed as a whole. Even if the failure is Leasehold's own answer, it says
			// nothing about this grant, and must not end the lock.
			r.Failed(now, o.failure, o.jitter)
			return
		}
		switch result := o.results[i]; {
		case result.Problem == nil && o.isLate:
			r.RenewedLate(now, result.SentAt, result.ValidFor.Duration())
		case result.Problem == nil:
			r.Renewed(now, result.SentAt, result.ValidFor.Duration())
		case !o.isLate || result.Problem.EndsGrant():
			r.Refused(now, result.Problem, o.jitter)
		}
	})
	switch failure := s.renewal.Failure(); {
	case s.renewal.Phase() == renewal.Over:
	case failure != nil && wasFailing:
		o.failedAgain.add(g, failure)
	case failure != nil:
		o.uncertain.add(g, failure)
	case wasFailing && s.renewal.Phase() == renewal.Active:
		o.heldAgain.add(g, nil)
	}
}

func (o *outcome) log(logger *slog.Logger) {
	o.uncertain.log(logger, slog.LevelWarn, messageUncertain)
	o.failedAgain.log(logger, slog.LevelDebug, "leasehold: retrying a renewal")
	o.heldAgain.log(logger, slog.LevelInfo, messageHeldAgain)
}
