package leasehold

import (
	"context"
	"log/slog"
	"math/rand/v2"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/renewal"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

// An attempt may take a fifth of the TTL, so three fit between a renewal's start and the loss.
const attemptsPerTTL = 5

// sendBatch sends the jobs in one request, and applies the answer to their leases.
func sendBatch(service api.Service, jobs []job) *batchOutcome {
	batch := api.Batch{Operations: make([]api.Operation, len(jobs))}
	timeout := transport.MaxAttempt
	for i, job := range jobs {
		batch.Operations[i] = api.Operation{Verb: job.step.Verb, GrantID: job.guard.grant.GrantID}
		timeout = min(timeout, job.guard.grant.TTL.Duration()/attemptsPerTTL)
	}
	results, delivery, err := service.Batch(context.Background(), batch, timeout)

	// With the same jitter, the retries stay in one batch.
	jitter := rand.Float64()
	var outcome batchOutcome
	for i, job := range jobs {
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
