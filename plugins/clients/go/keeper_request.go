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

// job is the renewal or the release of one lock.
type job struct {
	guard *Guard
	verb  api.Verb
}

// renewalRequest is one HTTP request of the keeper. It is a batch if it has several jobs.
type renewalRequest struct {
	jobs []job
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
	operations := make([]api.Operation, len(r.jobs))
	for i, job := range r.jobs {
		operations[i] = api.Operation{Verb: job.verb, GrantID: job.guard.grant.GrantID}
		ttl := job.guard.grant.TTL.Duration()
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
	// A failed release can write to the log, which must not happen under the mutex.
	for i, job := range r.jobs {
		if job.verb == api.Release && !o.isLate && !isRefused {
			o.applyRelease(job.guard, i)
		}
	}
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
		for i, job := range r.jobs {
			switch {
			// The timeout has already counted as this request's failure.
			case o.isLate && failure != nil:
			case isRefused:
				job.guard.update((*renewal.Renewal).Resend)
			case job.verb == api.Renew:
				o.applyRenewal(job.guard, i)
			}
			k.plan(job.guard)
		}
		if isRefused {
			// The refusal of an older, larger batch must not raise the size again.
			k.batchSize = min(k.batchSize, max(len(r.jobs)/4, 1))
			k.fullSizeAt = k.now + transport.PauseMax
		}
	})
	o.log(k.log())
}

// canHelp reports whether the answer to the request can still lengthen the validity of any lock.
func (r *renewalRequest) canHelp() bool {
	return slices.ContainsFunc(r.jobs, func(j job) bool {
		s := j.guard.snapshot()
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

	uncertain, unreleased, failedAgain, heldAgain tally
}

// applyRelease applies the outcome of job i, a release. A failed release is retried in the
// background. That includes one that the service has refused, because a rotated credential may get
// it accepted.
func (o *outcome) applyRelease(g *Guard, i int) {
	failure := o.failure
	if failure == nil && o.results[i].Problem != nil && !o.results[i].Problem.EndsGrant() {
		failure = o.results[i].Problem
	}
	if failure == nil {
		g.update(func(r *renewal.Renewal, _ clock.Instant) { r.Released() })
		return
	}
	o.unreleased.add(g, failure)
	g.repeatRelease()
	g.update(func(r *renewal.Renewal, _ clock.Instant) { r.Abandon() })
}

// applyRenewal applies the outcome of job i, a renewal, and notes any change for the log.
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
	case s.renewal.Phase().IsOver():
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
	o.unreleased.log(logger, slog.LevelWarn, messageReleaseFailed)
	o.failedAgain.log(logger, slog.LevelDebug, "leasehold: retrying a renewal")
	o.heldAgain.log(logger, slog.LevelInfo, messageHeldAgain)
}
