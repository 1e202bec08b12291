package leasehold_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

const keyHeader = "X-Api-Key"

func key() http.Header { return http.Header{"x-api-key": {"secret"}} }

func TestEveryRequestHasTheHeadersAsTheyWereAtTheStart(t *testing.T) {
	t.Parallel()
	const probePath = "/livez"
	node := startNode(t)
	headers := key()
	client := connect(t, leasehold.Config{Servers: []string{node.URL, node.URL}, Headers: headers})
	for _, values := range headers {
		values[0] = "changed"
	}
	guard := acquire(t, client, "a", renewing)
	expect.Eventually(t, func() bool { return len(node.seen(renewPath)) > 0 })
	expect.NoError(t, guard.Release())

	caller, cancel := context.WithCancel(ctx)
	defer cancel()
	node.next(acquirePath, interrupt(func() {}))
	node.next(probePath, interrupt(cancel))
	expect.Is(t, client.Do(caller, "a", patient, nothing), context.Canceled)
	expect.NoError(t, client.Close(ctx))
	for _, path := range []string{acquirePath, renewPath, releasePath, probePath, withdrawPath} {
		expect.Equal(t, node.seen(path)[0].header.Get(keyHeader), "secret")
	}
}

func TestARedirectDoesNotTakeTheHeadersToAnotherHost(t *testing.T) {
	node := startNode(t)
	other := startNode(t)
	redirect := http.RedirectHandler(other.URL+releasePath, http.StatusTemporaryRedirect)
	node.next(releasePath, redirect.ServeHTTP)
	client := connect(t, leasehold.Config{Servers: []string{node.URL}, Headers: key()})
	_, err := client.Release(ctx, "a", 1)
	expect.Is(t, err, leasehold.ErrUnavailable)
	expect.Equal(t, len(other.seen(releasePath)), 0)
}

func TestAProxysTunnelIsOpenedWithoutTheHeaders(t *testing.T) {
	// The target of a CONNECT has no path.
	const connectPath = ""
	proxy := startNode(t)
	proxy.next(connectPath, answer(407, ""))
	servers := []string{strings.Replace(proxy.URL, "http", "https", 1)}
	client := connect(t, leasehold.Config{Servers: servers, Proxy: proxy.URL, Headers: key()})
	_, err := client.Release(ctx, "a", 1)
	expect.Is(t, err, leasehold.ErrUnavailable)
	expect.Equal(t, proxy.seen(connectPath)[0].header.Get(keyHeader), "")
}

func TestABadHeaderIsNamedWithoutItsValue(t *testing.T) {
	for message, headers := range map[string]http.Header{
		`the value of the header "Lines"`:     {"Lines": {"secret\r\nOther: x"}},
		`the value of the header "Second"`:    {"Second": {"x", "secret\nx"}},
		`the value of the header "Umlaut"`:    {"Umlaut": {"secret ü"}},
		`"Key:..." is not the name`:           {"Key: secret": nil},
		`"" is not the name`:                  {"": {"secret"}},
		`may set the header "content-LENGTH"`: {"content-LENGTH": {"secret"}},
		`may set the header "Work-Outcome"`:   {"Work-Outcome": {"secret"}},
		"18007 bytes, and the limit is 16384": {"Baggage": {strings.Repeat("secret", 3000)}},
	} {
		_, err := leasehold.New(leasehold.Config{Headers: headers})
		expect.Is(t, err, leasehold.ErrInvalid)
		expect.Contains(t, err.Error(), message)
		expect.Equal(t, strings.Contains(err.Error(), "secret"), false)
	}
}

func TestNoHeaderOfTheClientCanBeSet(t *testing.T) {
	node := startNode(t)
	proxy := strings.Replace(node.URL, "//", "//me:password@", 1)
	config := leasehold.Config{Servers: []string{node.URL}, Credential: "word", Proxy: proxy}
	acquire(t, connect(t, config), "a", once)
	for name, values := range node.seen(acquirePath)[0].header {
		config.Headers = http.Header{name: values}
		_, err := leasehold.New(config)
		expect.Is(t, err, leasehold.ErrInvalid)
	}
}
