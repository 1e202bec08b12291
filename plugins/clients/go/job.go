// Scheduled jobs. A job is a lock whose last runs the service remembers, so that it can refuse a
// repeat. The client only describes the run in its acquire, and reports the outcome in its release.
// docs/scheduled-jobs.md has the rule.

package leasehold

import (
	"cmp"
	"context"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

const upgradeDetail = "the cluster cannot run jobs yet: upgrade every node, " +
	"and wait until `leasehold cluster status` shows command version 9"

// RunIfFree runs the task unless the lock is held or the job has already run, and returns whether
// it did. A wait that would deadlock counts as held, and any other refusal is an error.
//
// The call is a run of a scheduled job if it has an atLeast above 0, [Options.Period],
// [Options.UntilSuccess] or [Options.AlertAfter]. The lock is released as soon as the task ends,
// but the service refuses another run until atLeast after this one's start, even if the task fails
// or this process dies. The run has failed if the task returns an error, panics, calls [Guard.Fail]
// or loses its lock. A job cannot wait, be shared or have permits.
func (c *Client) RunIfFree(
	ctx context.Context, resource string, atLeast time.Duration, options Options, task Task,
) (bool, error) {
	job, err := options.job(atLeast)
	if err != nil {
		return false, err
	}
	guard, err := c.acquire(ctx, resource, options, job)
	if isNotFree(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, run(ctx, guard, task)
}

func (o Options) describesJob() bool {
	return o.Period != "" || o.UntilSuccess || o.AlertAfter != 0
}

// job returns the run that is due now, or nil if the call is a plain try.
func (o Options) job(atLeast time.Duration) (*api.Job, error) {
	err := cmp.Or(validateDuration("atLeast", atLeast), validateDuration("AlertAfter", o.AlertAfter))
	if err != nil || (atLeast == 0 && !o.describesJob()) {
		return nil, err
	}
	if o.Wait > 0 || o.mode() == api.Shared {
		return nil, invalidf("atLeast, Period, UntilSuccess and AlertAfter cannot be combined with " +
			"Wait, Shared or Permits: to keep such a lock for a minimum time, sleep inside the lock")
	}
	return &api.Job{
		DueAt:        time.Now().UTC().Truncate(time.Millisecond),
		AtLeast:      api.ToMillis(atLeast),
		Period:       o.Period,
		UntilSuccess: o.UntilSuccess,
		AlertAfter:   api.ToMillis(o.AlertAfter),
	}, nil
}
