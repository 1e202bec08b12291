package leasehold_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

func TestAnAnswerThatIsNotTheRequestsIsRetriedOnANewConnection(t *testing.T) {
	const foreignToken = 99
	for name, foreign := range map[string]http.HandlerFunc{
		"resource":    grant("b", "me", api.Exclusive, 9000, foreignToken),
		"client":      grant("a", "you", api.Exclusive, 9000, foreignToken),
		"mode":        grant("a", "me", api.Shared, 9000, foreignToken),
		"gateway 429": answer(429, `{"code":"held"}`),
		"gateway 500": answer(500, "<h1>Oops</h1>"),
		"no leader":   problem(503, "no_leader", 0),
		"huge": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Filler", strings.Repeat("x", 5<<20))
			grant("a", "me", api.Exclusive, 9000, foreignToken)(w, r)
		},
		"echo": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Leasehold-Correlation-Id", "other")
			grant("a", "me", api.Exclusive, 9000, foreignToken)(w, r)
		},
	} {
		t.Run(name, func(t *testing.T) {
			node, client := start(t)
			node.next(acquirePath, foreign)
			expect.Equal(t, acquire(t, client, "a", once).Token(), 2)
			seen := node.seen(acquirePath)
			expect.Equal(t, seen[0].RequestID, seen[1].RequestID)
			expect.Equal(t, seen[0].peer == seen[1].peer, false)
			expect.Equal(t, len(node.seen(releasePath)), 0)
		})
	}
}

func TestALastingForeignAnswerFailsOnceEveryServerHasGivenOne(t *testing.T) {
	for _, status := range []int{200, 301, 409} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			gateway := httptest.NewServer(answer(status, `{"code":"held"}`))
			defer gateway.Close()
			alone := connect(t, leasehold.Config{Servers: []string{gateway.URL}})
			_, err := alone.RunIfFree(ctx, "a", 0, once, nothing)
			expect.Is(t, err, leasehold.ErrUnavailable)
			expect.Contains(t, err.Error(), "is not from Leasehold")

			both := connect(t, leasehold.Config{Servers: []string{gateway.URL, startNode(t).URL}})
			acquire(t, both, "a", once)
		})
	}
}

func TestAForeignAnswerToARenewalEndsNoLock(t *testing.T) {
	t.Parallel()
	node, client := start(t)
	node.next(renewPath,
		answer(410, `{"code":"grant_ended"}`),
		answer(200, `{}`),
		answer(404, ""),
	)
	guard := acquire(t, client, "a", renewing)
	expect.Eventually(t, func() bool { return guard.Remaining() > time.Hour })
}

func TestLeaseholdsAnswerToASingleRenewalEndsTheLock(t *testing.T) {
	node, client := start(t)
	node.next(renewPath, problem(410, "grant_ended", 0))
	guard := acquire(t, client, "a", renewing)
	expect.Receive(t, guard.Context(ctx).Done())
	expect.Equal(t, expect.As[*leasehold.Error](t, guard.Check()).Code, "grant_ended")
}

func TestLeaseholds404ForASingleRenewalEndsNoLock(t *testing.T) {
	t.Parallel()
	node, client := start(t)
	node.next(renewPath, noSuchRoute)
	guard := acquire(t, client, "a", renewing)
	expect.Eventually(t, func() bool { return guard.Remaining() > time.Hour || guard.Check() != nil })
	expect.NoError(t, guard.Check())
}

func TestTheDetailOfA404ReachesTheCaller(t *testing.T) {
	node, client := start(t)
	node.next(acquirePath, answer(404,
		`{"type":"urn:leasehold:problem:not_found","code":"not_found","detail":"remove /v1"}`))
	expect.Contains(t, client.Do(ctx, "a", patient, nothing).Error(), "remove /v1")
}

func TestAnAnswerCountsAfterTheNextAttemptHasBegun(t *testing.T) {
	t.Parallel()
	node, client := start(t)
	nextBegun, begin := context.WithCancel(ctx)
	defer begin()
	announced := make(chan string, 1)
	node.next(renewPath, func(w http.ResponseWriter, r *http.Request) {
		announced <- r.Header.Get("Leasehold-Timeout-Ms")
		<-nextBegun.Done()
		renewed(w, r)
	})
	for range 100 {
		node.next(renewPath, interrupt(begin))
	}
	guard := acquire(t, client, "a", renewing)
	expect.Eventually(t, func() bool { return guard.Remaining() > time.Hour })
	// With less, a slow node would give up on the request.
	expect.Equal(t, <-announced, "36000000")
}

func TestARenewalThatALaterOneHasOvertakenHangsUp(t *testing.T) {
	t.Parallel()
	node, client := start(t)
	hungUp := make(chan struct{})
	node.next(renewPath, func(_ http.ResponseWriter, r *http.Request) {
		<-r.Context().Done()
		close(hungUp)
	})
	guard := acquire(t, client, "a", renewing)
	expect.Receive(t, hungUp)
	expect.Equal(t, guard.Remaining() > time.Hour, true)
}

func TestABadCertificateEndsALongWaitWithItsCause(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	server.StartTLS()
	defer server.Close()
	try := func(config *tls.Config) error {
		client := connect(t, leasehold.Config{Servers: []string{server.URL}, TLS: config})
		wait := func() error { return client.Do(ctx, "a", patient, nothing) }
		err := expect.Receive(t, inBackground(wait))
		expect.Is(t, err, leasehold.ErrUnavailable)
		return err
	}
	roots := x509.NewCertPool()
	unknown := expect.As[x509.UnknownAuthorityError](t, try(&tls.Config{RootCAs: roots}))
	roots.AddCert(unknown.Cert)
	expect.Contains(t, try(&tls.Config{RootCAs: roots}).Error(), "certificate")
}

func TestAShedRequestHasALastTryAtTheEndOfItsWait(t *testing.T) {
	t.Parallel()
	node, client := start(t)
	shed := problem(429, "shed", time.Hour)
	node.next(acquirePath, shed, shed)
	_, err := client.Acquire(ctx, "a", leasehold.Options{Wait: 2 * time.Hour, ShedEarly: true})
	expect.Equal(t, expect.As[*leasehold.Error](t, err).Code, "shed")
	acquire(t, client, "a", leasehold.Options{Wait: 3 * time.Second})
}

func TestADelayIsRetriedBeforeTheDeadlineOfTheContext(t *testing.T) {
	t.Parallel()
	node, client := start(t)
	node.next(acquirePath, answer(429, `{"type":"urn:leasehold:problem:shed","code":"shed",
		"reason":"holders_stalled","retry_after_ms":3600000}`))
	bounded, cancel := context.WithTimeout(ctx, 4*time.Second)
	defer cancel()
	expect.NoError(t, client.Do(bounded, "a", leasehold.Options{Wait: time.Hour}, nothing))
}

func TestARefusedProxyLoginNeedsNoCleanUp(t *testing.T) {
	node := startNode(t)
	node.next(acquirePath, answer(407, ""))
	client := connect(t, leasehold.Config{Servers: []string{node.URL}, Proxy: node.URL})
	_, err := client.Acquire(ctx, "a", once)
	expect.Is(t, err, leasehold.ErrUnavailable)
	expect.Contains(t, err.Error(), "the proxy refuses the login")
	expect.NoError(t, client.Close(ctx))
	expect.Equal(t, len(node.seen(withdrawPath)), 0)
}

func TestARefusedTTLIsNamedByItsOption(t *testing.T) {
	const allowed = ", but the service allows a TTL of 500ms to 24h0m0s"
	refusal := answer(400, `{"type":"urn:leasehold:problem:invalid_request","code":"invalid_request",
		"field":"ttl_ms","allowed":"500 to 86400000"}`)
	node, client := start(t)
	node.next(acquirePath, refusal)
	err := client.Do(ctx, "a", leasehold.Options{TTL: 48 * time.Hour}, nothing)
	expect.Is(t, err, leasehold.ErrInvalid)
	expect.Contains(t, err.Error(), "TTL is 48h0m0s"+allowed)
}
