// An exchange: one HTTP request to one server, and its answer, within a timeout.
//
// Nothing is retried here. The exchange reports what the transport needs in order to decide on a
// retry: the outcome, what happened to the connection, and whether the request may have taken
// effect although no answer says so (api.Delivery.InDoubt).

package transport

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

const (
	// The service echoes this header. Each request has a new value, which shows whether a faulty
	// proxy has delivered the answer to another request.
	correlationHeader = "Leasehold-Correlation-Id"
	// waitMargin is how long the service gets to answer after an acquire's wait has run out.
	waitMargin = 250 * time.Millisecond
	// After a stall of the process, a timer can fire although the answer has already arrived. So each
	// timeout takes effect readGrace late, which leaves time to read that answer.
	readGrace = 20 * time.Millisecond
	// The service refuses a longer Leasehold-Timeout-Ms.
	maxAnnounced = 24 * time.Hour
)

// exchangeInfo is what an exchange has shown about its connection and its server.
type exchangeInfo struct {
	// peer is nil if no connection was made.
	peer net.Addr
	// wasConnecting is set if the exchange has ended before it had a connection.
	wasConnecting bool
	// wasReused is set if the connection has come from the pool.
	wasReused bool
	// wasStale is set if a connection from the pool turned out to be closed.
	wasStale bool
	// wasForwarded is set if the server is not the cluster's leader, and has forwarded the request.
	wasForwarded bool
	// leaderAge is the header in which an answer from /livez says how many milliseconds ago the
	// leader last changed.
	leaderAge string
}

// exchange sends the call once. It accepts only Leasehold's answer to this very request. The
// timeout comes on top of the time for which the request may wait for a lock.
func (s *server) exchange(
	ctx context.Context, c *call, timeout time.Duration,
) (exchangeInfo, error) {
	body, wait := c.body(c.omitsWait())
	ctx, hangUp := context.WithCancelCause(ctx)
	defer hangUp(nil)
	timer := afterTimeout(wait+timeout, func() { hangUp(errTimeout) })
	defer timer.Stop()
	if s.prober != nil && !c.isProbe {
		s.prober.add(c, openAttempt{hangUp: hangUp, isWait: wait > 0})
		defer s.prober.remove(c)
	}

	var connection connectionTrace
	if c.overdue != nil {
		var stop func()
		ctx, stop = c.overdue.start(ctx, &connection)
		defer stop()
	}
	request, err := s.newRequest(connection.attach(ctx), c, body)
	if err != nil {
		return exchangeInfo{}, &api.NoAnswerError{Server: s.url, Cause: err}
	}
	request.Header.Set("Leasehold-Timeout-Ms", strconv.FormatInt(announced(ctx, wait, timeout), 10))
	// A grant's validity counts from this time, so the clock is read before the request is sent. With
	// a later reading, the client could rely on a lock that has expired in the service.
	c.delivery.SentAt = clock.Now()
	header, err := s.roundTrip(request, c)
	result := connection.info()
	result.wasForwarded = header.Get("Leasehold-Leader") != ""
	result.leaderAge = header.Get("Leasehold-Leader-Age-Ms")
	if s.prober != nil && header != nil {
		s.prober.noteAnswer()
	}
	if err == nil {
		return result, nil
	}
	// After a 5xx, such as "outcome_unknown", the service may have carried the request out.
	if problem, ok := api.AsProblem(err); ok {
		c.delivery.InDoubt = c.delivery.InDoubt || problem.Status >= http.StatusInternalServerError
		return result, problem
	}
	mayHaveArrived := !result.wasConnecting && !errors.Is(err, errProxyLogin)
	c.delivery.InDoubt = c.delivery.InDoubt || mayHaveArrived
	result.wasStale = header == nil && result.wasReused && ctx.Err() == nil
	cause := cmp.Or(context.Cause(ctx), explain(err))
	return result, &api.NoAnswerError{Server: s.url, Cause: cause, RetryAfter: retryAfter(header)}
}

func afterTimeout(timeout time.Duration, expire func()) *time.Timer {
	return time.AfterFunc(timeout, func() {
		time.Sleep(readGrace)
		expire()
	})
}

func (s *server) newRequest(ctx context.Context, c *call, body []byte) (*http.Request, error) {
	url := s.url + c.path
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if body != nil {
		request.Method = http.MethodPost
		request.Header.Set("Content-Type", "application/json")
	}
	request.Header.Set("User-Agent", "leasehold-go")
	request.Header.Set(correlationHeader, api.NewID())
	if c.outcome != "" {
		request.Header.Set("Work-Outcome", string(c.outcome))
	}
	if c.credential != "" {
		request.Header.Set("Authorization", "Bearer "+c.credential)
	}
	// The values are cloned because the application's RoundTripper may change them.
	maps.Copy(request.Header, s.headers.Clone())
	return request, nil
}

// announced returns the value of the header Leasehold-Timeout-Ms: the time after which an answer
// would come too late. An overloaded service uses it to refuse a request that it cannot serve in
// time.
func announced(ctx context.Context, wait, timeout time.Duration) int64 {
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline))
	}
	if wait > 0 {
		timeout = wait + waitMargin
	}
	return min(max(timeout, minAttempt), maxAnnounced).Milliseconds()
}

// roundTrip sends the request and decodes the answer. It returns the header of the answer, if one
// came, even with an error. It follows no redirect, so the credential and the application's headers
// go only to the configured servers.
func (s *server) roundTrip(request *http.Request, c *call) (http.Header, error) {
	response, err := s.roundTripper.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer func() { _ = response.Body.Close() }()
	data, err := io.ReadAll(io.LimitReader(response.Body, maxAnswerBytes))
	if err != nil {
		return response.Header, fmt.Errorf("reading the answer: %w", err)
	}
	return response.Header, c.readAnswer(request, response, data)
}

func (c *call) readAnswer(request *http.Request, response *http.Response, data []byte) error {
	// The service echoes the request's correlation id. An answer without the echo is accepted,
	// because a gateway may strip the header.
	echo := response.Header.Get(correlationHeader)
	if echo != "" && echo != request.Header.Get(correlationHeader) {
		return errMismatch
	}
	if response.StatusCode == http.StatusProxyAuthRequired {
		return errProxyLogin
	}
	if response.StatusCode == http.StatusOK {
		return c.decode(data)
	}
	failure := decodeFailure(data, response.StatusCode)
	isRefusedBatch := c.isBatch && isRefused(failure, response.StatusCode)
	if isRefusedBatch || (c.mayBeUnknown && saysRouteIsUnknown(failure, response.StatusCode)) {
		return api.ErrRouteRefused
	}
	return failure
}

// connectionTrace observes which connection a request gets.
type connectionTrace struct {
	wasAsked atomic.Bool
	got      atomic.Pointer[httptrace.GotConnInfo]
}

func (t *connectionTrace) attach(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { t.wasAsked.Store(true) },
		GotConn: func(info httptrace.GotConnInfo) { t.got.Store(&info) },
	})
}

// info returns what is known about the connection. An application's RoundTripper may call no trace
// hooks at all. The request then counts as having had a connection, so it may have arrived.
func (t *connectionTrace) info() exchangeInfo {
	if info := t.got.Load(); info != nil {
		return exchangeInfo{peer: info.Conn.RemoteAddr(), wasReused: info.Reused}
	}
	return exchangeInfo{wasConnecting: t.wasAsked.Load()}
}
