// One call for a lock, from its first request until it has failed or has a guard, the application's
// handle on the lock.
//
// The transport retries single requests across the servers. This file decides what follows an
// answer from the service. It asks again if a long wait goes on, if the service has shed the
// request (refused it because of load), or if a grant has arrived with too little validity (the
// time for which the client may rely on it) left. The repeats have the same request id, so the
// service keeps the caller's place in the lock's queue, or returns the same grant. A long wait is
// sent as several requests, called parts.
//
// If the call fails although the service may have queued or granted the request, the client
// withdraws the request in the background. Otherwise the lock could be held by nobody until its TTL
// ends.

package leasehold

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"time"
	"unicode/utf8"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/renewal"
)

const (
	// partMax is the longest wait of one request, because proxies cut a request that is silent for
	// 30 s or more.
	partMax = 25 * time.Second
	// shedJitter is the most that is added at random to the pause after a shed request, so that
	// callers that were shed together do not all retry together.
	shedJitter = 100 * time.Millisecond
	// shedPauseMax caps the pause that the service advises. For a full queue, the service predicts
	// that pause from recent hold times, and one long hold makes the prediction far too long.
	shedPauseMax = 5 * time.Second
)

// acquisition is one call for a lock, with all its requests.
type acquisition struct {
	client  *Client
	options Options
	// request has no wait. nextPart adds the wait of each part to a copy.
	request  api.Acquire
	waitEnds time.Time
	// deadline ends the retries. It is [Config.Timeout] after the end of the wait that was asked for.
	deadline time.Time
	// endsWithContext is set if the caller's deadline has shortened the wait.
	endsWithContext bool
	// isLastPart is set if the latest request has asked for all of the wait that was left.
	isLastPart bool
	// needsCleanUp is set while the service may have a grant or a place in the queue for the request.
	needsCleanUp bool
	// batchEnded is nil unless the caller gave up while its request was in flight in a batch with
	// other calls. The channel is closed when that batch has ended.
	batchEnded <-chan struct{}
}

// acquire is the common path of all calls that take a lock. It refuses a wait for a lock that the
// caller is known to hold (a re-entry) without asking the service. job is nil for a plain lock.
func (c *Client) acquire(
	ctx context.Context, resource string, options Options, job *api.Job,
) (*Guard, error) {
	if err := cmp.Or(c.validate(resource), options.validate(), ctx.Err()); err != nil {
		return nil, err
	}
	if job != nil {
		// A job cannot wait, so it would miss its run if a hold target shed it.
		options.HoldTarget = 0
	} else if options.describesJob() {
		return nil, invalidf("Period, UntilSuccess and AlertAfter are only for RunIfFree")
	}
	holding, isReentry := c.holding(ctx, resource, options)
	if isReentry && options.Wait > 0 {
		return nil, NewError(ErrNotAcquired, api.CodeWouldDeadlock, reentryDetail(resource))
	}
	a := &acquisition{
		client:  c,
		options: options,
		request: api.Acquire{
			Resource:     resource,
			ClientID:     c.id,
			RequestID:    api.NewID(),
			Mode:         options.mode(),
			Permits:      options.permits(),
			TTL:          api.ToMillis(options.ttl()),
			HoldTarget:   api.ToMillis(options.HoldTarget),
			Holding:      holding,
			Job:          job,
			MayBeBatched: len(holding) == 0 && options.Permits == nil,
			// The map is copied because a withdrawal may read it after the call has returned.
			Metadata: maps.Clone(options.Metadata),
		},
	}
	a.setDeadlines(ctx)
	guard, err := a.run(ctx)
	switch problem, ok := api.AsProblem(err); {
	case ok && isReentry && problem.Code == api.CodeHeld:
		return nil, problemError(ErrNotAcquired, problem, reentryDetail(resource))
	case ok && problem.Field == "ttl_ms":
		return nil, problemError(ErrInvalid, problem, options.explainTTL(problem))
	case ok && problem.Field == "job":
		// Either the node does not know the field, or the cluster's upgrade is not finished.
		return nil, problemError(ErrInvalid, problem, upgradeDetail)
	}
	return guard, publicError(err)
}

func (c *Client) validate(resource string) error {
	if c.service == nil {
		return invalidf("the Client was not created with leasehold.New")
	}
	if !utf8.ValidString(resource) {
		return invalidf("the resource %q is not UTF-8", resource)
	}
	return validateDuration("Timeout", c.timeout)
}

func reentryDetail(resource string) string {
	return fmt.Sprintf("the caller already holds the lock %q, and locks are not reentrant", resource)
}

func (a *acquisition) setDeadlines(ctx context.Context) {
	a.waitEnds = time.Now().Add(min(a.options.Wait, api.Forever))
	a.deadline = a.waitEnds.Add(a.client.timeout)
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(a.waitEnds) {
		a.waitEnds = deadline
		a.endsWithContext = true
	}
}

// run gets the lock, or else starts a withdrawal if the request may have left something in the
// service. [Client.Close] cancels it.
func (a *acquisition) run(ctx context.Context) (*Guard, error) {
	// The call is counted before the check. So either Close waits for the call, or the call sees that
	// the client is closed.
	a.client.activity.begin()
	defer a.client.activity.end()
	if a.client.activity.isClosed() {
		return nil, closedError()
	}
	untilClosed, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(a.client.activity.closed, cancel)
	defer stop()

	guard, err := a.obtain(untilClosed)
	if err == nil {
		if a.client.handOut(ctx, guard) {
			return guard, nil
		}
		// No work has begun. A release would make the grant count as a job's run, so it is withdrawn.
		a.needsCleanUp, err = true, closedError()
	}
	if a.needsCleanUp {
		w := &withdrawal{client: a.client, request: a.request, batchEnded: a.batchEnded}
		w.wasMisdirected = untilClosed.Err() == nil && !a.client.service.IsAddressPlausible()
		w.start(ctx)
	}
	if untilClosed.Err() != nil {
		return nil, cmp.Or(ctx.Err(), closedError())
	}
	return nil, err
}

// handOut starts the renewals of a new guard. It returns false if the caller has given up or the
// client was closed meanwhile.
func (c *Client) handOut(ctx context.Context, guard *Guard) bool {
	if c.onGuard != nil {
		c.onGuard(guard)
	}
	return ctx.Err() == nil && c.keeper.add(guard)
}

// obtain sends requests until one brings a usable grant or a final refusal.
func (a *acquisition) obtain(ctx context.Context) (*Guard, error) {
	for time.Now().Before(a.deadline) {
		grant, delivery, err := a.client.service.Acquire(ctx, a.nextPart, a.deadline)
		a.needsCleanUp = a.needsCleanUp || delivery.InDoubt
		a.request.MayBeBatched, a.request.IsWaiter = false, delivery.IsWaiter
		a.batchEnded = delivery.BatchEnded
		if err != nil {
			if !a.prepareRetry(ctx, err) {
				return nil, err
			}
			continue
		}
		terms := renewal.Terms{TTL: grant.TTL.Duration(), MaxHold: a.options.MaxHold}
		r := renewal.New(clock.Now(), delivery.SentAt, grant.ValidFor.Duration(), terms)
		if r.Phase() == renewal.Active && !r.IsShortAfterWait() {
			origin, isRun := context.WithoutCancel(ctx), a.request.Job != nil
			return &Guard{client: a.client, grant: grant, isRun: isRun, origin: origin, renewal: r}, nil
		}
		// The wait or the network has used up the grant's validity. Repeating the request with the same
		// id renews the grant.
		a.needsCleanUp = true
	}
	return nil, NewError(ErrUnavailable, "",
		"no grant arrived before its validity or the call's time had run out")
}

// nextPart returns the request for the next attempt, with as much of the remaining wait as fits
// into one part. Every part but the last asks the service to keep the place in the queue.
func (a *acquisition) nextPart() api.Acquire {
	left := time.Until(a.waitEnds)
	a.isLastPart = left <= partMax
	part := a.request
	if a.options.Wait > 0 {
		part.Wait = max(api.ToMillis(min(left, partMax)), 1)
		part.KeepPlace = !a.isLastPart
		// The service would take the wait of an earlier part for the whole wait.
		part.ShedEarly = a.options.ShedEarly && a.isLastPart
	}
	return part
}

// prepareRetry reports whether to ask again after a failure, and pauses as long as that needs.
func (a *acquisition) prepareRetry(ctx context.Context, err error) bool {
	problem, ok := api.AsProblem(err)
	if !ok {
		return false
	}
	switch problem.Code {
	case api.CodeGrantEnded:
		// An earlier attempt got a grant that has ended since. The service would give the same answer
		// to every repeat with this id.
		a.request.RequestID = api.NewID()
		return true
	case api.CodeShed:
		if problem.Reason == api.ReasonHoldersStalled {
			return a.pauseAfterDelay(ctx, problem.RetryAfter.Duration())
		}
		return a.pauseAfterShed(ctx, problem.RetryAfter.Duration())
	case api.CodeWaitTimeout:
		return a.continuesWaiting(ctx, problem)
	}
	return false
}

// pauseAfterDelay sleeps before the retry of a delayed request, and reports whether the context is
// still live. A delay is never the caller's result. The pause leaves half of the remaining wait, so
// the retry also comes before the context's deadline.
func (a *acquisition) pauseAfterDelay(ctx context.Context, advice time.Duration) bool {
	pause := min(advice+rand.N(shedJitter), time.Until(a.waitEnds)/2)
	a.client.log().DebugContext(ctx, "leasehold: retrying a delayed request",
		"resource", a.request.Resource)
	return clock.Sleep(ctx, pause) == nil
}

// pauseAfterShed reports whether to repeat a shed request, and first sleeps for as long as the
// service advises. The pause ends with the wait at the latest, which leaves one last try, unless it
// is the context's deadline that ends the wait.
func (a *acquisition) pauseAfterShed(ctx context.Context, advice time.Duration) bool {
	left := time.Until(a.waitEnds)
	if a.options.ShedEarly || advice == 0 || left <= 0 {
		return false
	}
	pause := min(advice, shedPauseMax) + rand.N(shedJitter)
	if !a.endsWithContext {
		pause = min(pause, left)
	}
	a.client.log().DebugContext(ctx, "leasehold: retrying a request shed under load",
		"resource", a.request.Resource, "in", pause)
	return clock.Sleep(ctx, pause) == nil
}

// continuesWaiting reports whether another part follows a part that has ended with wait_timeout.
func (a *acquisition) continuesWaiting(ctx context.Context, timeout *api.Problem) bool {
	// After any part but the last, the service keeps the place in the queue.
	a.needsCleanUp = !a.isLastPart
	if timeout.Policy != "" {
		// A policy has shortened the wait, and further parts would get around its limit.
		return false
	}
	if a.isLastPart && a.endsWithContext {
		// The service's timer has fired just before the context's deadline. Waiting for that deadline
		// gives the caller the context's error, whichever of the two timers is first.
		<-ctx.Done()
	}
	return !a.isLastPart
}
