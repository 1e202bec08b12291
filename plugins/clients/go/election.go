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
	// By this key in the metadata the service knows a standby, and raises no alert for its wait.
	electionKey = "leasehold.election"
	// A candidate that was refused is not in the queue, so the pauses stay short.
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
	// Token is the leader's term.
	Token    int64
	Metadata map[string]string
}

// Lead waits for the lock without a time limit, and runs the task while it holds it. At a loss it
// ends the task's context, waits until the task has returned, and joins the queue again. It
// outlasts outages, and fails only with an error that no retry mends, such as [ErrDenied]. A
// policy's denial is one only before the first term, and within [Config.Timeout] from the call.
//
// If the task returns while it leads, Lead releases the lock and returns the task's error. The end
// of the context and [Client.Close] stop the task, and release the lock once it has returned.
// After Close the result is nil.
func (c *Client) Lead(ctx context.Context, resource string, options LeadOptions, task Task) error {
	if task == nil {
		return invalidf("the leader's task function is nil")
	}
	if err := c.validate(resource, 0); err != nil {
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

// campaign asks for the lock until it is granted, or asking again is of no use. A policy that
// denies after startEnds is a freeze or a quota, and no mistake of the caller.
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
		// The warning about the server names only the first failure of an outage.
		if errors.Is(err, ErrUnavailable) || isDeniedForNow {
			level = slog.LevelWarn
		}
		c.log().Log(ctx, level, "leasehold: standing for election again",
			"resource", resource, "in", pause, "error", err)
		// If the context ends or the client closes, the next acquire fails at once and says so.
		clock.Await(ctx, c.activity.closed.Done(), pause)
	}
}

func (c *Client) isTemporary(err error) bool {
	if c.activity.isClosed() || codeOf(err) == api.CodeWouldDeadlock {
		return false
	}
	isOutage := errors.Is(err, ErrUnavailable) && c.service.IsAddressPlausible()
	return isOutage || errors.Is(err, ErrNotAcquired)
}

// runTerm finishes the release even if the context has ended, because the process may exit next.
func runTerm(ctx context.Context, guard *Guard, task Task) (wasLost bool, err error) {
	defer func() {
		loss := guard.Release()
		// Release reports nothing if the task has called it too.
		state := guard.snapshot()
		wasLost = loss != nil || state.loss() != nil
	}()
	return false, task(guard.newContext(withScope(ctx, guard)), guard)
}

// Leader returns the exclusive holder of the lock, or nil if there is none. A leader that has died
// is named until its TTL ends.
func (c *Client) Leader(ctx context.Context, resource string) (*Leader, error) {
	if err := cmp.Or(c.validate(resource, 0), ctx.Err()); err != nil {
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
