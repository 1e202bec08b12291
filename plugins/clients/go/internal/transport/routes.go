package transport

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// call is a request with all its attempts.
type call struct {
	path string
	// body returns the request of the next attempt, and how long the service may keep it waiting.
	// A nil request makes the call a GET, and a []byte is sent as it is.
	body func(omitWait bool) (request any, wait time.Duration)
	// decode checks and keeps an answer with the status 200.
	decode   func(data []byte) error
	deadline time.Time
	// mayBeUnknown is set if the client has a fallback for gateways that lack the route.
	mayBeUnknown bool
	// isBatch is set for a batch of the keeper or the combiner.
	isBatch bool
	// overdue is nil except for a request of the keeper, which stays open after its time-out.
	overdue *overdueWatch
	// lock is set for an acquire and for a guard's release, and verb if the call may join a batch.
	lock string
	verb api.Verb
	// These decide whether an attempt that goes alone needs a turn.
	isAcquire, hasWait, isWaiter bool

	// These describe the last attempt.
	server     *server
	credential string
	delivery   api.Delivery
}

func fixedBody(request any) func(bool) (any, time.Duration) {
	return func(bool) (any, time.Duration) { return request, 0 }
}

// ask makes a call whose request is the same for each attempt.
func ask[T any](
	ctx context.Context, t *Transport,
	path string, request any, decode func([]byte) (T, error), deadline time.Time,
) (T, error) {
	var answer T
	keep := func(data []byte) (err error) {
		answer, err = decode(data)
		return err
	}
	err := t.retry(ctx, &call{path: path, body: fixedBody(request), decode: keep, deadline: deadline})
	return answer, err
}

// Acquire implements [api.Service].
func (t *Transport) Acquire(
	ctx context.Context, request func() api.Acquire, deadline time.Time,
) (api.Grant, api.Delivery, error) {
	sent := request()
	var grant api.Grant
	c := call{path: "/v1/acquire-lock", deadline: deadline, lock: sent.Resource, isAcquire: true}
	c.hasWait, c.isWaiter = sent.Wait > 0, sent.IsWaiter
	c.body = func(omitWait bool) (any, time.Duration) {
		sent = request()
		if omitWait {
			sent.Wait, sent.KeepPlace, sent.ShedEarly = 0, false, false
		}
		return &sent, sent.Wait.Duration()
	}
	c.decode = func(data []byte) (err error) {
		grant, err = decodeGrant(data, &sent)
		return err
	}
	if sent.IsPlain {
		c.verb = api.Take
	}
	err := t.retry(ctx, &c)
	c.delivery.IsWaiter = c.isWaiter
	return grant, c.delivery, err
}

// Withdraw implements [api.Service].
func (t *Transport) Withdraw(ctx context.Context, request api.Withdraw, deadline time.Time) error {
	c := call{
		path:         "/v1/withdraw",
		body:         fixedBody(request),
		decode:       func(data []byte) error { return decodeWithdrawn(data, request.RequestID) },
		deadline:     deadline,
		mayBeUnknown: true,
	}
	return t.retry(ctx, &c)
}

// CancelWait implements [api.Service].
func (t *Transport) CancelWait(
	ctx context.Context, request api.CancelWait, deadline time.Time,
) (bool, error) {
	return ask(ctx, t, "/v1/cancel-wait", request, decodeCancelled, deadline)
}

// Release implements [api.Service].
func (t *Transport) Release(ctx context.Context, grant api.GrantID, deadline time.Time) error {
	c := call{path: "/v1/release-lock", body: fixedBody(grant), verb: api.Release}
	c.lock, c.deadline = grant.Resource, deadline
	c.decode = func(data []byte) error {
		_, err := decodeReleased(data)
		return err
	}
	return t.retry(ctx, &c)
}

// ReleaseByToken implements [api.Service].
func (t *Transport) ReleaseByToken(
	ctx context.Context, grant api.GrantID, deadline time.Time,
) (bool, error) {
	return ask(ctx, t, "/v1/release-lock", grant, decodeReleased, deadline)
}

// Holders implements [api.Service].
func (t *Transport) Holders(
	ctx context.Context, resource string, deadline time.Time,
) ([]api.LockHolder, error) {
	path := "/v1/lock?resource=" + url.QueryEscape(resource)
	decode := func(data []byte) ([]api.LockHolder, error) { return decodeHolders(data, resource) }
	return ask(ctx, t, path, nil, decode, deadline)
}

// GapBefore implements [api.Service].
func (t *Transport) GapBefore(
	ctx context.Context, grant api.GrantID, deadline time.Time,
) (time.Duration, error) {
	path := "/v1/grants?limit=2&resource=" + url.QueryEscape(grant.Resource)
	decode := func(data []byte) (time.Duration, error) { return decodeGap(data, grant) }
	return ask(ctx, t, path, nil, decode, deadline)
}

// Keep implements [api.Service].
func (t *Transport) Keep(
	ctx context.Context, operations []api.Operation, limits api.Limits,
) ([]api.Result, error) {
	results := make([]api.Result, len(operations))
	c := call{path: "/v1/batch", body: fixedBody(api.Batch{Operations: operations}), isBatch: true}
	c.decode = func(data []byte) error { return decodeResults(data, operations, results) }
	if only := operations[0]; len(operations) == 1 {
		c = call{path: "/v1/" + string(only.Verb) + "-lock", body: fixedBody(only.GrantID)}
		c.decode = func(data []byte) error { return decodeKept(data, only.Verb, &results[0]) }
	}
	c.overdue = &overdueWatch{timeout: limits.Timeout, report: func(soFar trip) {
		failure := &api.NoAnswerError{Server: c.server.url, Cause: errTimeout}
		t.avoid(c.server, soFar, failure)
		limits.OnOverdue(failure)
	}}
	err := t.attempt(ctx, &c, limits.HangUpAfter)
	if problem, ok := api.AsProblem(err); ok && !c.isBatch && problem.Status != http.StatusNotFound {
		// On a single route, Leasehold's refusal is about this very grant. A 404 may not be, because
		// a wrong route gets it too.
		results[0].Problem, err = problem, nil
	}
	for i := range results {
		results[i].SentAt = c.delivery.SentAt
	}
	return results, err
}
