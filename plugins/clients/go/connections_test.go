package leasehold_test

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

func TestAHandshakeThatOutlastsItsAttemptServesTheNext(t *testing.T) {
	hasGivenUp := make(chan struct{})
	testEnded := make(chan struct{})
	var handshakes atomic.Int32
	holdBack := func(*tls.ClientHelloInfo) (*tls.Config, error) {
		if handshakes.Add(1) == 1 {
			<-hasGivenUp
		} else {
			<-testEnded
		}
		return nil, nil
	}
	server := httptest.NewUnstartedServer(startNode(t))
	server.TLS = &tls.Config{GetConfigForClient: holdBack}
	server.StartTLS()
	defer server.Close()
	defer close(testEnded)
	client := connect(t, leasehold.Config{
		Servers: []string{server.URL},
		TLS:     server.Client().Transport.(*http.Transport).TLSClientConfig,
		Timeout: 100 * time.Millisecond,
	})

	_, err := client.Acquire(ctx, "a", once)
	close(hasGivenUp)
	expect.Is(t, err, leasehold.ErrUnavailable)
	second := inBackground(func() error { return client.Do(ctx, "a", patient, nothing) })
	expect.NoError(t, expect.Receive(t, second))
}
