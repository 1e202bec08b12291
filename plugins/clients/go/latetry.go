package leasehold

import (
	"cmp"
	"context"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// A try that took less has met no outage, and is spared the read of the history.
const lateAfter = time.Second

// hasRunMeanwhile reports whether the holder before this one was within its atLeast when this
// client began to ask, delay ago. An outage can hold up a try until another machine has run the job
// and released the lock, so only the history can tell.
func (c *Client) hasRunMeanwhile(
	ctx context.Context, guard *Guard, options Options, atLeast, delay time.Duration,
) (bool, error) {
	isExclusiveTry := options.Wait == 0 && options.mode() == api.Exclusive
	if !isExclusiveTry || atLeast == 0 || delay < lateAfter {
		return false, nil
	}
	// A shutdown ends the read, because it waits for this lock.
	whileHeld := guard.newContext(ctx)
	gap, err := c.service.GapBefore(whileHeld, guard.grant.GrantID, time.Now().Add(c.timeout))
	if err != nil {
		return false, cmp.Or(ctx.Err(), publicError(err))
	}
	return gap < min(atLeast, api.Forever)+delay, nil
}
