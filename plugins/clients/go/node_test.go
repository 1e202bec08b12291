package leasehold_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

const (
	acquirePath  = "/v1/acquire-lock"
	releasePath  = "/v1/release-lock"
	withdrawPath = "/v1/withdraw"
	cancelPath   = "/v1/cancel-wait"
	renewPath    = "/v1/renew-lock"
	batchPath    = "/v1/batch"
)

var (
	ctx     = context.Background()
	once    = leasehold.Options{TTL: time.Hour}
	patient = leasehold.Options{TTL: time.Hour, Wait: time.Hour}
	// The node's grant for it is due for renewal at once, and yet valid for long.
	renewing = leasehold.Options{TTL: 10 * time.Hour}
)

func TestMain(m *testing.M) {
	for _, name := range []string{"SERVER", "SERVER_CA", "CREDENTIAL", "CREDENTIAL_FILE"} {
		_ = os.Unsetenv("LEASEHOLD_" + name)
	}
	m.Run()
}

// node grants whatever it is asked for an hour, unless a test has scripted the next answers.
type node struct {
	*httptest.Server

	mu       sync.Mutex
	script   map[string][]http.HandlerFunc
	requests map[string][]request
}

type request struct {
	api.Acquire
	api.Batch
	body   string
	peer   string
	header http.Header
}

func startNode(t *testing.T) *node {
	n := &node{script: map[string][]http.HandlerFunc{}, requests: map[string][]request{}}
	n.Server = httptest.NewServer(n)
	t.Cleanup(n.Close)
	t.Cleanup(n.CloseClientConnections)
	return n
}

func start(t *testing.T) (*node, *leasehold.Client) {
	n := startNode(t)
	return n, connect(t, leasehold.Config{Servers: []string{n.URL}})
}

func connect(t *testing.T, config leasehold.Config) *leasehold.Client {
	config.ClientID = "me"
	client, err := leasehold.New(config)
	expect.NoError(t, err)
	t.Cleanup(func() { _ = client.Close(ended()) })
	return client
}

func (n *node) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	got := request{peer: r.RemoteAddr, header: r.Header}
	data, _ := io.ReadAll(r.Body)
	_ = json.Unmarshal(data, &got)
	got.body = string(data)
	r.Body = io.NopCloser(bytes.NewReader(data))
	n.record(r.URL.Path, got)(w, r)
}

// record returns the answer to the request.
func (n *node) record(path string, got request) http.HandlerFunc {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.requests[path] = append(n.requests[path], got)
	if script := n.script[path]; len(script) > 0 {
		n.script[path] = script[1:]
		return script[0]
	}
	switch path {
	case acquirePath:
		return grant(got.Resource, got.ClientID, got.Mode, got.TTL, len(n.requests[path]))
	case renewPath:
		return renewed
	case batchPath:
		result := `,{"renewed":{"valid_for_ms":36000000},"released":{"released":true}}`
		return answer(200, `{"results":[`+strings.Repeat(result, len(got.Operations))[1:]+`]}`)
	case withdrawPath:
		return answer(200, fmt.Sprintf(`{"request_id":%q,"was":"unknown"}`, got.RequestID))
	case cancelPath:
		return answer(200, `{"cancelled":false}`)
	}
	return answer(200, `{"released":true}`)
}

func (n *node) next(path string, answers ...http.HandlerFunc) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.script[path] = append(n.script[path], answers...)
}

func (n *node) seen(path string) []request {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.requests[path]
}

func answer(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

var renewed = answer(200, `{"valid_for_ms":36000000}`)

func grant(resource, clientID string, mode api.Mode, ttl api.Millis, token int) http.HandlerFunc {
	format := `{"resource":%q,"client_id":%q,"mode":%q,"ttl_ms":%d,"token":%d,"valid_for_ms":3600000}`
	return answer(200, fmt.Sprintf(format, resource, clientID, mode, ttl, token))
}

func problem(status int, code string, retryAfter time.Duration) http.HandlerFunc {
	format := `{"type":"urn:leasehold:problem:%s","code":%[1]q,"retry_after_ms":%d}`
	return answer(status, fmt.Sprintf(format, code, retryAfter.Milliseconds()))
}

func mirror(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }

func hangUp(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

// interrupt cancels the caller while its request has no answer.
func interrupt(cancel context.CancelFunc) http.HandlerFunc {
	return func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	}
}

func ended() context.Context {
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	return ctx
}

func nothing(context.Context, *leasehold.Guard) error { return nil }

func acquire(t *testing.T, c *leasehold.Client, name string, o leasehold.Options) *leasehold.Guard {
	t.Helper()
	guard, err := c.Acquire(ctx, name, o)
	expect.NoError(t, err)
	return guard
}

func inBackground(work func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- work() }()
	return result
}
