package transport_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

const ms = time.Millisecond

// cluster is the servers a, b and c on a test's clock. The server a answers no call.
type cluster struct {
	// probed has the servers that answer /livez.
	probed string
	// electedAt is when the leader changes. Until then, or if it is zero, no answer has an age.
	electedAt time.Duration

	transport *transport.Transport
	began     time.Time
	mu        sync.Mutex
	// requests are like "b /livez 450ms".
	requests []string
}

func (c *cluster) run(t *testing.T, test func(t *testing.T, ctx context.Context)) {
	synctest.Test(t, func(t *testing.T) {
		config := transport.Config{
			Credential: &transport.Credential{},
			TLS:        &tls.Config{},
			Log:        func() *slog.Logger { return slog.New(slog.DiscardHandler) },
			Wrap:       func(http.RoundTripper) http.RoundTripper { return c },
		}
		for _, host := range []string{"a", "b", "c"} {
			config.Servers = append(config.Servers, &url.URL{Scheme: "http", Host: host})
		}
		var err error
		c.transport, err = transport.New(config)
		expect.NoError(t, err)
		c.began = time.Now()
		// The last probe must end before the test does.
		defer time.Sleep(time.Minute)
		test(t, t.Context())
	})
}

func (c *cluster) RoundTrip(request *http.Request) (*http.Response, error) {
	host, path, now := request.URL.Host, request.URL.Path, time.Since(c.began)
	c.mu.Lock()
	c.requests = append(c.requests, fmt.Sprint(host, " ", path, " ", now))
	c.mu.Unlock()
	isProbe := path == "/livez"
	if (isProbe && !strings.Contains(c.probed, host)) || (!isProbe && host == "a") {
		<-request.Context().Done()
		return nil, request.Context().Err()
	}
	answer := httptest.NewRecorder()
	if isProbe && c.electedAt != 0 && now >= c.electedAt {
		answer.Header().Set("Leasehold-Leader-Age-Ms", fmt.Sprint((now - c.electedAt).Milliseconds()))
	}
	_, _ = answer.WriteString(grant("r"))
	return answer.Result(), nil
}

func (c *cluster) acquire(ctx context.Context, wait time.Duration) error {
	request := api.Acquire{Resource: "r", ClientID: "me", Mode: api.Exclusive}
	request.Wait = api.ToMillis(wait)
	deadline := time.Now().Add(time.Hour)
	_, _, err := c.transport.Acquire(ctx, func() api.Acquire { return request }, deadline)
	return err
}

// seen returns the requests that have the part, without it.
func (c *cluster) seen(part string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var found []string
	for _, request := range c.requests {
		if strings.Contains(request, part) {
			found = append(found, strings.Replace(request, part, "", 1))
		}
	}
	return strings.Join(found, ", ")
}

func TestAChangedLeaderMovesCallsAndWaitsToTheServerThatSaysSo(t *testing.T) {
	for _, wait := range []time.Duration{0, time.Minute} {
		c := &cluster{probed: "bc", electedAt: 700 * ms}
		c.run(t, func(t *testing.T, ctx context.Context) {
			expect.NoError(t, c.acquire(ctx, wait))
			time.Sleep(time.Minute)
			expect.Equal(t, c.seen(" /v1/acquire-lock"), "a 0s, c 750ms")
			expect.Equal(t, c.seen(" /livez"), "a 350ms, b 450ms, c 550ms, b 650ms, c 750ms")
		})
	}
}

func TestWithoutAChangeOfTheLeaderOnlyATimeOutMovesACall(t *testing.T) {
	for _, electedAt := range []time.Duration{0, -ms} {
		for wait, repeat := range map[time.Duration]string{0: "b 1.02s", time.Minute: "b 1.37s"} {
			c := &cluster{probed: "bc", electedAt: electedAt}
			c.run(t, func(t *testing.T, ctx context.Context) {
				expect.NoError(t, c.acquire(ctx, wait))
				expect.Equal(t, c.seen(" /v1/acquire-lock"), "a 0s, "+repeat)
			})
		}
	}
}

func TestASilentServerGetsOneQuestionAtATime(t *testing.T) {
	c := &cluster{probed: "c"}
	c.run(t, func(t *testing.T, ctx context.Context) {
		expect.NoError(t, c.acquire(ctx, time.Minute))
		expect.Equal(t, c.seen("b /livez "), "450ms")
	})
}

func TestAHealthyWaiterAsksNoOtherServer(t *testing.T) {
	c := &cluster{probed: "abc", electedAt: 500 * ms}
	c.run(t, func(t *testing.T, ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, 1500*ms)
		defer cancel()
		expect.Is(t, c.acquire(ctx, time.Minute), context.DeadlineExceeded)
		expect.Equal(t, c.seen(" /livez"), "a 350ms, a 700ms, a 1.05s, a 1.4s")
		expect.Equal(t, c.seen(" /v1/acquire-lock"), "a 0s")
	})
}

func TestOnlyAChangeOfTheLeaderEndsAnOverdueRenewal(t *testing.T) {
	c := &cluster{probed: "bc", electedAt: 3 * time.Second}
	c.run(t, func(t *testing.T, ctx context.Context) {
		limits := api.Limits{Timeout: time.Second, HangUpAfter: time.Hour, OnOverdue: func(error) {}}
		_, err := c.transport.Keep(ctx, []api.Operation{{Verb: api.Renew}}, limits)
		expect.Contains(t, err.Error(), "the leader has changed")
		expect.Equal(t, time.Since(c.began) >= c.electedAt, true)
	})
}
