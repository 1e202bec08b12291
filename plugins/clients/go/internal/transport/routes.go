// The methods of [api.Service]. Each builds a call for one route of the HTTP API, with the function
// that checks its answer, and hands the call to the transport.
//
// A call consists of attempts. An attempt is either a request of its own, or one operation in a
// batch, which is a request that carries several. Two parts of the client send batches: the
// combiner, for concurrent acquires and releases, and the keeper, for renewals.

package transport

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// call is one thing that the client wants from the service, with the state of its attempts.
type call struct {
	path string
	// body returns the JSON of the next attempt, and how long the service may keep that attempt
	// waiting for a lock. If omitWait is true, an acquire is sent without its wait, so that in a
	// burst it frees its connection soon. If the JSON is nil, the request is a GET.
	body func(omitWait bool) (data []byte, wait time.Duration)
	// outcome, unless it is empty, is sent in the header Work-Outcome.
	outcome api.Outcome
	// decode checks the body of an answer with the status 200, and stores its content for the caller.
	decode func(data []byte) error
	// check is like decode for an answer that is already parsed, such as a result in a batch. It is
	// set for an acquire, a renewal or a release.
	check    func(*lockAnswer) error
	deadline time.Time
	// mayBeUnknown is set if a gateway may not know this route, and the client can then use others.
	mayBeUnknown bool
	// isBatch is set for a batch of the keeper or the combiner.
	isBatch bool
	// isProbe is set for a health check of a silent server (prober.go). Its silence must not cause
	// further probes.
	isProbe bool
	// overdue is nil except for a request of the keeper. Such a request reports its timeout and stays
	// open, because a late answer still renews the locks.
	overdue *overdueWatch
	// lock is the resource of an acquire or of a guard's release. Only such calls pass the combiner.
	lock string
	// verb is set if the combiner may put the call into a batch.
	verb api.Verb
	// These decide whether an attempt counts against the limit on concurrent acquires. hasWait says
	// that the caller is willing to wait. isWaiter says that the acquire is expected to wait in the
	// lock's queue, which exempts it from the limit. See turns.go.
	isAcquire, hasWait, isWaiter bool

	// These describe the last attempt.
	server     *server
	credential string
	delivery   api.Delivery
}

// newCall returns a call whose body is the same for each attempt.
func newCall(path string, body []byte, deadline time.Time) *call {
	return &call{path: path, body: fixedBody(body), deadline: deadline}
}

func fixedBody(data []byte) func(bool) ([]byte, time.Duration) {
	return func(bool) ([]byte, time.Duration) { return data, 0 }
}

func encode(request any) []byte {
	data, _ := json.Marshal(request) // Strings, integers and the present time cannot fail.
	return data
}

// ask makes the call, and returns its decoded answer.
func ask[T any](
	ctx context.Context, t *Transport, c *call, decode func([]byte) (T, error),
) (T, error) {
	var answer T
	c.decode = func(data []byte) (err error) {
		answer, err = decode(data)
		return err
	}
	err := t.retry(ctx, c)
	return answer, err
}

// askLock is like ask, for a call whose answer may come in a batch.
func askLock[T any](
	ctx context.Context, t *Transport, c *call, read func(*lockAnswer) (T, error),
) (T, error) {
	var value T
	c.decode, c.check = c.decodeLockAnswer, func(answer *lockAnswer) (err error) {
		value, err = read(answer)
		return err
	}
	err := t.retry(ctx, c)
	return value, err
}

// Acquire implements [api.Service].
func (t *Transport) Acquire(
	ctx context.Context, request func() api.Acquire, deadline time.Time,
) (api.Grant, api.Delivery, error) {
	sent := request()
	c := call{path: "/v1/acquire-lock", deadline: deadline, lock: sent.Resource, isAcquire: true}
	c.hasWait, c.isWaiter = sent.Wait > 0, sent.IsWaiter
	c.body = func(omitWait bool) ([]byte, time.Duration) {
		sent = request()
		if omitWait {
			sent.Wait, sent.KeepPlace, sent.ShedEarly = 0, false, false
		}
		return encode(&sent), sent.Wait.Duration()
	}
	if sent.MayBeBatched {
		c.verb = api.Take
	}
	read := func(answer *lockAnswer) (api.Grant, error) { return readGrant(answer, &sent) }
	grant, err := askLock(ctx, t, &c, read)
	c.delivery.IsWaiter = c.isWaiter
	return grant, c.delivery, err
}

// Withdraw implements [api.Service].
func (t *Transport) Withdraw(ctx context.Context, request api.Acquire, deadline time.Time) error {
	names := namesOf(request)
	names["resource"] = request.Resource
	c := newCall("/v1/withdraw", encode(names), deadline)
	c.decode = func(data []byte) error { return decodeWithdrawn(data, request.RequestID) }
	c.mayBeUnknown = true
	return t.retry(ctx, c)
}

// CancelWait implements [api.Service].
func (t *Transport) CancelWait(
	ctx context.Context, request api.Acquire, deadline time.Time,
) (bool, error) {
	return ask(ctx, t, newCall("/v1/cancel-wait", encode(namesOf(request)), deadline), decodeCancelled)
}

// namesOf returns the fields by which the service finds an acquire again.
func namesOf(request api.Acquire) map[string]string {
	return map[string]string{"client_id": request.ClientID, "request_id": request.RequestID}
}

// Release implements [api.Service].
func (t *Transport) Release(ctx context.Context, report api.Report, deadline time.Time) error {
	c := newRelease(report, deadline)
	c.lock = report.Resource
	// An operation in a batch has no headers of its own.
	if c.outcome == "" {
		c.verb = api.Release
	}
	_, err := askLock(ctx, t, c, readReleased)
	return err
}

// ReleaseByToken implements [api.Service].
func (t *Transport) ReleaseByToken(
	ctx context.Context, report api.Report, deadline time.Time,
) (bool, error) {
	return askLock(ctx, t, newRelease(report, deadline), readReleased)
}

func newRelease(report api.Report, deadline time.Time) *call {
	c := newCall("/v1/release-lock", encode(report), deadline)
	if report.HasFailureHeader {
		c.outcome = api.Failed
	}
	return c
}

// Holders implements [api.Service].
func (t *Transport) Holders(
	ctx context.Context, resource string, deadline time.Time,
) ([]api.LockHolder, error) {
	path := "/v1/lock?resource=" + url.QueryEscape(resource)
	decode := func(data []byte) ([]api.LockHolder, error) { return decodeHolders(data, resource) }
	return ask(ctx, t, newCall(path, nil, deadline), decode)
}

// Keep implements [api.Service]. It makes a single attempt, because the keeper times its own
// retries.
func (t *Transport) Keep(
	ctx context.Context, operations []api.Operation, limits api.Limits,
) ([]api.Result, error) {
	results := make([]api.Result, len(operations))
	c := call{isBatch: len(operations) > 1}
	if c.isBatch {
		c.path, c.body = "/v1/batch", fixedBody(encode(api.Batch{Operations: operations}))
		c.decode = func(data []byte) error { return decodeResults(data, operations, results) }
	} else {
		only := operations[0]
		c.path, c.body = "/v1/renew-lock", fixedBody(encode(only.GrantID))
		c.decode = c.decodeLockAnswer
		c.check = func(answer *lockAnswer) error { return readKeeperAnswer(answer, only, &results[0]) }
	}
	c.overdue = &overdueWatch{timeout: limits.Timeout, report: func(soFar exchangeInfo) {
		failure := &api.NoAnswerError{Server: c.server.url, Cause: errTimeout}
		t.avoid(c.server, soFar, failure)
		limits.OnOverdue(failure)
	}}
	err := t.attempt(ctx, &c, limits.HangUpAfter)
	if problem, ok := api.AsProblem(err); ok && !c.isBatch && problem.Status != http.StatusNotFound {
		// Outside a batch, Leasehold's refusal is about this very grant, so it becomes the operation's
		// result. A 404 is the exception, because a request to a wrong route gets it too.
		results[0].Problem, err = problem, nil
	}
	for i := range results {
		results[i].SentAt = c.delivery.SentAt
	}
	return results, err
}
