// Keeps a scheduled job from running twice because its acquire was delayed.
//
// Several machines call [Client.RunIfFree] at about the same time. The winner keeps the lock for a
// minimum time, the argument atLeast, so that the others find it held. But an outage can delay one
// machine's acquire until that time is over. The acquire then succeeds, and only the lock's history
// shows that the job has already run.

package leasehold

import (
	"cmp"
	"context"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// An acquire that took less than lateAfter has met no outage, so the history is not read for it.
const lateAfter = time.Second

// hasRunMeanwhile reports whether this acquire would have found the lock held if it had not been
// delayed. The argument delay is how long the acquire took. With a delay of 40 s and an atLeast of
// 30 s, the job has run if the previous grant began less than 70 s before this one. Only an
// exclusive acquire without a wait is checked, since a wait or a shared lock is meant to let
// several callers run.
func (c *Client) hasRunMeanwhile(
	ctx context.Context, guard *Guard, options Options, atLeast, delay time.Duration,
) (bool, error) {
	isExclusiveTry := options.Wait == 0 && options.mode() == api.Exclusive
	if !isExclusiveTry || atLeast == 0 || delay < lateAfter {
		return false, nil
	}
	// With the guard's context, [Client.Close] cancels the read. Close waits for this lock's release,
	// and would otherwise have to wait for the read too.
	whileHeld := guard.newContext(ctx)
	gap, err := c.service.GapBefore(whileHeld, guard.grant.GrantID, time.Now().Add(c.timeout))
	if err != nil {
		return false, cmp.Or(ctx.Err(), publicError(err))
	}
	return gap < min(atLeast, api.Forever)+delay, nil
}
