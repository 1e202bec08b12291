package leasehold

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/renewal"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

// An attempt is overdue after a fifth of the TTL, so three start between the first and the loss.
const attemptsPerTTL = 5

// batch is one attempt at some jobs, in one request.
type batch struct {
	jobs   []job
	began  clock.Instant
	hangUp context.CancelFunc
}

func (b *batch) send(
	ctx context.Context, service api.Service, onOverdue func(error),
) ([]api.Result, api.Delivery, error) {
	request := api.Batch{Operations: make([]api.Operation, len(b.jobs))}
	patience := api.Patience{Timeout: transport.MaxAttempt, OnOverdue: onOverdue}
	for i, job := range b.jobs {
		request.Operations[i] = api.Operation{Verb: job.step.Verb, GrantID: job.guard.grant.GrantID}
		ttl := job.guard.grant.TTL.Duration()
		patience.Timeout = min(patience.Timeout, ttl/attemptsPerTTL)
		patience.Limit = max(patience.Limit, ttl)
	}
	return service.Batch(ctx, request, patience)
}

// canHelp reports whether an answer can still lengthen a validity.
func (b *batch) canHelp() bool {
	return slices.ContainsFunc(b.jobs, func(j job) bool {
		state := j.guard.snapshot()
		return state.lease.CanGainFrom(state.now, b.began)
	})
}

// applyLate applies an answer after the time-out, which has handed the releases to the leftovers.
func (b *batch) applyLate(results []api.Result, delivery api.Delivery) *batchOutcome {
	var outcome batchOutcome
	for i, job := range b.jobs {
		if job.step.Verb == api.Release {
			continue
		}
		result := results[i]
		job.guard.update(func(lease *renewal.Lease, now clock.Instant) {
			wasFailing := lease.Failure() != nil
			switch {
			case result.Problem == nil:
				lease.RenewedLate(now, delivery.SentAt, result.ValidFor.Duration())
			case result.Problem.EndsGrant():
				lease.Refused(now, result.Problem, 0)
			}
			outcome.addRenewal(job.guard, lease, wasFailing)
		})
	}
	return &outcome
}

// apply applies the answer or the failure to the leases.
func (b *batch) apply(results []api.Result, delivery api.Delivery, err error) *batchOutcome {
	// With the same jitter, the retries stay in one batch.
	jitter := rand.Float64()
	var outcome batchOutcome
	for i, job := range b.jobs {
		var result api.Result
		if err == nil {
			result = results[i]
		}
		if job.step.Verb == api.Release {
			outcome.applyRelease(job.guard, result.Problem, err)
			continue
		}
		job.guard.update(func(lease *renewal.Lease, now clock.Instant) {
			wasFailing := lease.Failure() != nil
			switch {
			case err != nil:
				// Even a refusal of the whole request says nothing about a grant.
				lease.Failed(now, err, jitter)
			case result.Problem != nil:
				lease.Refused(now, result.Problem, jitter)
			default:
				lease.Renewed(now, delivery.SentAt, result.ValidFor.Duration())
			}
			outcome.addRenewal(job.guard, lease, wasFailing)
		})
	}
	return &outcome
}

// batchOutcome is what a batch has to tell the log.
type batchOutcome struct {
	uncertain   tally
	unreleased  tally
	failedAgain tally
	heldAgain   tally
}

// applyRelease has even a refusal repeated, as a request of its own. Unlike a batch, that is
// retried with a new credential.
func (o *batchOutcome) applyRelease(g *Guard, problem *api.Problem, failure error) {
	if problem != nil && !problem.EndsGrant() {
		failure = problem
	}
	if failure == nil {
		g.update(func(lease *renewal.Lease, _ clock.Instant) { lease.Released() })
		return
	}
	o.unreleased.add(g, failure)
	g.repeatRelease()
	g.update(func(lease *renewal.Lease, _ clock.Instant) { lease.Abandon() })
}

func (o *batchOutcome) addRenewal(g *Guard, lease *renewal.Lease, wasFailing bool) {
	failure := lease.Failure()
	switch {
	case lease.Phase().IsOver():
	case failure == nil:
		if wasFailing && lease.Phase() == renewal.Active {
			o.heldAgain.add(g, nil)
		}
	case wasFailing:
		o.failedAgain.add(g, failure)
	default:
		o.uncertain.add(g, failure)
	}
}

func (o *batchOutcome) log(logger *slog.Logger) {
	o.uncertain.log(logger, slog.LevelWarn, messageUncertain)
	o.unreleased.log(logger, slog.LevelWarn, messageReleaseFailed)
	o.failedAgain.log(logger, slog.LevelDebug, "leasehold: retrying a batch")
	o.heldAgain.log(logger, slog.LevelInfo, messageHeldAgain)
}
