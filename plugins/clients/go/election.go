// Leader election among the instances of an application.
//
// The leader is the exclusive holder of a lock, and the other candidates wait in that lock's queue.
// A term is the time for which one grant is held, and the grant's fencing token numbers the term.

package leasehold

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

const (
	// electionKey in an acquire's metadata tells the service that the waiter is a standby in an
	// election, so that its long wait raises no alert.
	electionKey = "leasehold.election"
	// These bound the pause after a failed acquire. It stays short, because a candidate is not in the
	// queue meanwhile and so cannot take over.
	firstElectionBackoff = 100 * time.Millisecond
	maxElectionBackoff   = 5 * time.Second
)

// LeadOptions describe a candidate in an election.
type LeadOptions struct {
	// TTL is how long after the death of this process the next one leads. It is 10 s by default.
	TTL time.Duration
	// Metadata is what [Client.Leader] tells others, such as this instance's address.
	Metadata map[string]string
}

func (o LeadOptions) lockOptions() Options {
	metadata := map[string]string{}
	maps.Copy(metadata, o.Metadata)
	metadata[electionKey] = "true"
	return Options{TTL: o.TTL, Wait: api.Forever, Metadata: metadata}
}

// Leader is the exclusive holder of a lock.
type Leader struct {
	ClientID string
	// Token is the fencing token of the leader's grant. It rises with each change of leader.
	Token    int64
	Metadata map[string]string
}

// Lead waits for the lock without a time limit, and runs the task while it holds the lock. If the
// lock is lost, Lead ends the task's context, waits until the task has returned, and joins the
// queue again. It keeps trying through outages, and fails only with an error that a retry cannot
// fix, such as [ErrDenied]. A denial by one of the service's policies fails Lead only at the start.
// Once [Config.Timeout] has passed or Lead has held the lock, such denials are retried.
//
// If the task returns while it leads, Lead releases the lock and returns the task's error. The end
// of the context and [Client.Close] stop the task, and release the lock once the task has returned.
// After Close the result is nil.
func (c *Client) Lead(ctx context.Context, resource string, options LeadOptions, task Task) error {
	if task == nil {
		return invalidf("the leader's task function is nil")
	}
	if err := c.validate(resource); err != nil {
		return err
	}
	lockOptions := options.lockOptions()
	startEnds := time.Now().Add(c.timeout)
	for {
		guard, err := c.campaign(ctx, resource, lockOptions, startEnds)
		if err != nil && c.activity.isClosed() {
			return nil
		}
		if err != nil {
			return err
		}
		// The request has been granted once, so it is no mistake. From now on denials are retried.
		startEnds = time.Now()
		wasLost, err := runTerm(ctx, guard, task)
		if !wasLost {
			return cmp.Or(err, ctx.Err())
		}
		if err != nil && !errors.Is(err, ErrLost) && !errors.Is(err, context.Canceled) {
			c.log().WarnContext(ctx, "leasehold: leader's task failed after its leadership ended",
				"resource", resource, "error", err)
		}
	}
}

// campaign asks for the lock until it is granted, or asking again is of no use.
//
// A policy's denial before startEnds is returned, because it probably shows a mistake of the
// caller. A later denial is taken for a passing rule, such as a change freeze or a quota, and is
// retried.
func (c *Client) campaign(
	ctx context.Context, resource string, options Options, startEnds time.Time,
) (*Guard, error) {
	for backoff := firstElectionBackoff; ; backoff = min(2*backoff, maxElectionBackoff) {
		guard, err := c.Acquire(ctx, resource, options)
		isDeniedForNow := codeOf(err) == api.CodePolicyDenied && !time.Now().Before(startEnds)
		if !isDeniedForNow && !c.isTemporary(err) {
			return guard, err
		}
		pause := backoff/2 + rand.N(backoff/2)
		level := slog.LevelDebug
		// The transport warns only of a server's first failure in an outage. Without this warning, the
		// log would not show that the candidate is still out of the queue.
		if errors.Is(err, ErrUnavailable) || isDeniedForNow {
			level = slog.LevelWarn
		}
		c.log().Log(ctx, level, "leasehold: standing for election again",
			"resource", resource, "in", pause, "error", err)
		// If the context ends or the client closes, the next acquire fails at once and says so.
		clock.Await(ctx, c.activity.closed.Done(), pause)
	}
}

// isTemporary reports whether a later acquire may succeed. An unavailable service counts only if
// the client's address for it may be right, so that a wrong setting is not retried for ever.
func (c *Client) isTemporary(err error) bool {
	if c.activity.isClosed() || codeOf(err) == api.CodeWouldDeadlock {
		return false
	}
	isOutage := errors.Is(err, ErrUnavailable) && c.service.IsAddressPlausible()
	return isOutage || errors.Is(err, ErrNotAcquired)
}

// runTerm runs the task and releases the lock. It waits for the release even if the context has
// ended, because the process may exit next.
func runTerm(ctx context.Context, guard *Guard, task Task) (wasLost bool, err error) {
	guard.isTerm.Store(true)
	defer func() {
		loss := guard.Release()
		// If the task has called Release itself, the call above reports no loss, so the state is read
		// too.
		wasLost = loss != nil || guard.wasLost()
	}()
	return false, guard.perform(ctx, task)
}

// Leader returns the exclusive holder of the lock, or nil if there is none. A leader that has died
// is still returned until its TTL ends.
func (c *Client) Leader(ctx context.Context, resource string) (*Leader, error) {
	if err := cmp.Or(c.validate(resource), ctx.Err()); err != nil {
		return nil, err
	}
	if c.activity.isClosed() {
		return nil, closedError()
	}
	holders, err := c.service.Holders(ctx, resource, time.Now().Add(c.timeout))
	if err != nil {
		return nil, cmp.Or(ctx.Err(), publicError(err))
	}
	for _, holder := range holders {
		if holder.Mode == api.Exclusive {
			metadata := map[string]string{}
			maps.Copy(metadata, holder.Metadata)
			delete(metadata, electionKey)
			return &Leader{ClientID: holder.ClientID, Token: holder.Token, Metadata: metadata}, nil
		}
	}
	return nil, nil
}
