package transport

import (
	"context"
	"net/url"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// call is a request with all its attempts.
type call struct {
	path string
	// body returns the request of the next attempt, and how long the service may keep it waiting.
	// A nil request makes the call a GET.
	body func() (request any, wait time.Duration)
	// decode checks and keeps an answer with the status 200.
	decode   func(data []byte) error
	delivery api.Delivery
	// mayBeUnknown is set if the client has a fallback for gateways that lack the route.
	mayBeUnknown bool
	// overdue is nil unless the attempt runs on after a first time-out.
	overdue *overdueWatch
	// lock is set for an acquire and for a guard's release, and verb if the call may join a batch.
	lock string
	verb api.Verb
	// isShared is set for the batch that such calls have joined.
	isShared bool
}

func fixedBody(request any) func() (any, time.Duration) {
	return func() (any, time.Duration) { return request, 0 }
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
	err := t.retry(ctx, &call{path: path, body: fixedBody(request), decode: keep}, deadline)
	return answer, err
}

// Acquire implements [api.Service].
func (t *Transport) Acquire(
	ctx context.Context, request func() api.Acquire, deadline time.Time,
) (api.Grant, api.Delivery, error) {
	sent := request()
	var grant api.Grant
	c := call{
		path: "/v1/acquire-lock",
		lock: sent.Resource,
		body: func() (any, time.Duration) {
			sent = request()
			return &sent, sent.Wait.Duration()
		},
		decode: func(data []byte) (err error) {
			grant, err = decodeGrant(data, &sent)
			return err
		},
	}
	if sent.IsPlain {
		c.verb = api.Take
	}
	err := t.retry(ctx, &c, deadline)
	return grant, c.delivery, err
}

// Withdraw implements [api.Service].
func (t *Transport) Withdraw(ctx context.Context, request api.Withdraw, deadline time.Time) error {
	c := call{
		path:         "/v1/withdraw",
		body:         fixedBody(request),
		decode:       func(data []byte) error { return decodeWithdrawn(data, request.RequestID) },
		mayBeUnknown: true,
	}
	return t.retry(ctx, &c, deadline)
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
	c.lock = grant.Resource
	c.decode = func(data []byte) error {
		_, err := decodeReleased(data)
		return err
	}
	return t.retry(ctx, &c, deadline)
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

// Batch implements [api.Service].
func (t *Transport) Batch(
	ctx context.Context, batch api.Batch, patience api.Patience,
) ([]api.Result, api.Delivery, error) {
	server := t.preferred()
	report := func(soFar trip) {
		failure := &api.NoAnswerError{Server: server.url, Cause: errTimeout}
		t.avoid(server, soFar, failure)
		patience.OnOverdue(failure)
	}
	var results []api.Result
	c := call{
		path: "/v1/batch",
		body: fixedBody(batch),
		decode: func(data []byte) (err error) {
			results, err = decodeResults(data, batch.Operations)
			return err
		},
		overdue: &overdueWatch{timeout: patience.Timeout, report: report},
	}
	err := t.attempt(ctx, server, &c, t.credential.current(), patience.Limit)
	return results, c.delivery, err
}
