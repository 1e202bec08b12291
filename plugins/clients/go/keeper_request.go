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

// Three attempts fit between the moment at which a renewal is due and the loss.
const timeoutShare = 1.0 / 5

// job is the renewal or the release of one lock.
type job struct {
	guard *Guard
	verb  api.Verb
}

// renewalRequest is one attempt of the keeper at some jobs.
type renewalRequest struct {
	jobs []job
	// counter is the keeper's count of open requests in which this request takes up room.
	counter *int
	began   clock.Instant
	hangUp  context.CancelFunc
	// isOverdue is set once the time-out has been settled as a failure.
	isOverdue bool
}

// send makes the attempt. An overdue request is settled twice: at its time-out, and at its end.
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

// settle applies the results or the failure of a request to its locks, and plans them.
func (k *keeper) settle(r *renewalRequest, results []api.Result, failure error, staysOpen bool) {
	o := outcome{results: results, failure: failure, isLate: r.isOverdue, jitter: rand.Float64()}
	isRefused := errors.Is(failure, api.ErrRouteRefused)
	// A failed release can write to the log, which must not happen under the mutex.
	for i, job := range r.jobs {
		if job.verb == api.Release && !o.isLate && !isRefused {
			o.applyRelease(job.guard, i)
		}
	}
	// The renewals are applied under the mutex, so that locks which are lost together make one line
	// in the log, before each of their holders logs its own.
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

// canHelp reports whether an answer can still lengthen a validity.
func (r *renewalRequest) canHelp() bool {
	return slices.ContainsFunc(r.jobs, func(j job) bool {
		s := j.guard.snapshot()
		return s.renewal.CanGainFrom(s.now, r.began)
	})
}

// outcome is how a request has ended, and what that has to tell the log.
type outcome struct {
	// results is nil if there is a failure.
	results []api.Result
	failure error
	// isLate is set if the request's time-out has already been applied as a failure.
	isLate bool
	// With the same jitter for all locks, their retries stay in one batch.
	jitter float64

	uncertain, unreleased, failedAgain, heldAgain tally
}

// applyRelease has even a refusal repeated in the background, where a new credential may mend it.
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

func (o *outcome) applyRenewal(g *Guard, i int) {
	wasFailing := false
	s := g.update(func(r *renewal.Renewal, now clock.Instant) {
		wasFailing = r.Failure() != nil
		if o.failure != nil {
			// Even Leasehold's refusal of a whole batch says nothing about this grant.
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
