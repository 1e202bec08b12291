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
	// A long wait is sent in parts, because proxies cut a request that is silent for 30 s or more.
	partMax = 25 * time.Second
	// It keeps callers that were shed together from coming back together.
	shedJitter = 100 * time.Millisecond
	// The advice for a full queue rests on the last holds, and one long hold makes it far too long.
	shedPauseMax = 5 * time.Second
)

// acquisition is one call for a lock, with all its requests.
type acquisition struct {
	client  *Client
	options Options
	atLeast time.Duration
	// request has no wait. Each part adds its own.
	request  api.Acquire
	waitEnds time.Time
	// deadline ends the retries.
	deadline time.Time
	// endsWithContext is set if the caller's deadline has shortened the wait.
	endsWithContext bool
	isLastPart      bool
	// needsCleanUp is set once the service may have a grant or a place in line for the request.
	needsCleanUp bool
	// batchEnded is nil unless the request was abandoned in a batch.
	batchEnded <-chan struct{}
}

func (c *Client) acquire(
	ctx context.Context, resource string, options Options, atLeast time.Duration,
) (*Guard, error) {
	if err := cmp.Or(c.validate(resource, atLeast), options.validate(), ctx.Err()); err != nil {
		return nil, err
	}
	holding, isReentry := c.holding(ctx, resource, options)
	if isReentry && options.Wait > 0 {
		return nil, NewError(ErrNotAcquired, api.CodeWouldDeadlock, reentryDetail(resource))
	}
	a := &acquisition{
		client:  c,
		options: options,
		atLeast: atLeast,
		request: api.Acquire{
			Resource:     resource,
			ClientID:     c.id,
			RequestID:    api.NewID(),
			Mode:         options.mode(),
			Permits:      options.permits(),
			TTL:          api.ToMillis(options.ttl(atLeast)),
			Holding:      holding,
			MayBeBatched: len(holding) == 0 && options.Permits == nil,
			// A clean-up reads it after the call has returned.
			Metadata: maps.Clone(options.Metadata),
		},
	}
	a.setDeadlines(ctx)
	guard, err := a.run(ctx)
	if problem, ok := api.AsProblem(err); ok && isReentry && problem.Code == api.CodeHeld {
		return nil, problemError(ErrNotAcquired, problem, reentryDetail(resource))
	}
	if problem, ok := api.AsProblem(err); ok && problem.Field == "ttl_ms" {
		return nil, problemError(ErrInvalid, problem, options.explainTTL(atLeast, problem))
	}
	return guard, publicError(err)
}

func (c *Client) validate(resource string, atLeast time.Duration) error {
	if c.service == nil {
		return invalidf("the Client was not created with leasehold.New")
	}
	if !utf8.ValidString(resource) {
		return invalidf("the resource %q is not UTF-8", resource)
	}
	return cmp.Or(validateDuration("Timeout", c.timeout), validateDuration("atLeast", atLeast))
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

// run gets the lock, or sees to it that the request leaves nothing in the service.
func (a *acquisition) run(ctx context.Context) (*Guard, error) {
	// It is counted before the check, so either Close waits for it or it sees the client closed.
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
		return a.client.handOut(ctx, guard)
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

// handOut starts the renewals of a new guard, or releases it if the client was closed meanwhile.
func (c *Client) handOut(ctx context.Context, guard *Guard) (*Guard, error) {
	if c.onGuard != nil {
		c.onGuard(guard)
	}
	if !c.keeper.add(guard) {
		guard.releaseInBackground(ctx)
		return nil, closedError()
	}
	return guard, nil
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
		terms := renewal.Terms{TTL: grant.TTL.Duration(), MaxHold: a.options.MaxHold, AtLeast: a.atLeast}
		r := renewal.New(clock.Now(), delivery.SentAt, grant.ValidFor.Duration(), terms)
		if r.Phase() == renewal.Active && !r.IsShortAfterWait() {
			origin := context.WithoutCancel(ctx)
			return &Guard{client: a.client, grant: grant, origin: origin, renewal: r}, nil
		}
		// The wait or the network has used up the validity. A repeat renews the grant.
		a.needsCleanUp = true
	}
	return nil, NewError(ErrUnavailable, "",
		"no grant arrived before its validity or the call's time had run out")
}

func (a *acquisition) nextPart() api.Acquire {
	left := time.Until(a.waitEnds)
	a.isLastPart = left <= partMax
	part := a.request
	if a.options.Wait > 0 {
		part.Wait = max(api.ToMillis(min(left, partMax)), 1)
		part.KeepPlace = !a.isLastPart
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
		// An earlier attempt got a grant that has ended since, which uses the id up.
		a.request.RequestID = api.NewID()
		return true
	case api.CodeShed:
		return a.pauseAfterShed(ctx, problem.RetryAfter.Duration())
	case api.CodeWaitTimeout:
		return a.continuesWaiting(ctx, problem)
	}
	return false
}

// pauseAfterShed follows the service's advice, but leaves a last try at the end of the wait.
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

func (a *acquisition) continuesWaiting(ctx context.Context, timeout *api.Problem) bool {
	// After any part but the last, the service keeps the place in line.
	a.needsCleanUp = !a.isLastPart
	if timeout.Policy != "" {
		// A policy has shortened the wait.
		return false
	}
	if a.isLastPart && a.endsWithContext {
		// The service's timer has won by a hair. The caller gets the context's error either way.
		<-ctx.Done()
	}
	return !a.isLastPart
}
