// Package leasehold takes locks with fencing tokens from a Leasehold service.
package leasehold

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

const (
	// Proxies cut a request that is silent for 30 s or more.
	partMax = 25 * time.Second
	// Long enough to pass over a frozen server.
	cleanUp = 2500 * time.Millisecond
)

// Config describes a [Client]. What is left out comes from the LEASEHOLD_* variables.
type Config struct {
	Servers []string
	// Others see it as the holder. HOST/PID by default.
	ClientID   string
	Credential string
	// It is read again every few seconds.
	CredentialFile string
	CAFile         string
	// For a client certificate.
	TLS *tls.Config
	// Limits a call with its retries, beyond its wait for the lock. 15 s by default.
	Timeout time.Duration
}

// Options describe a request for a lock.
type Options struct {
	// Others get the lock this long after this process has died. 10 s by default.
	TTL time.Duration
	// How long to stand in line. The deadline of the context ends the wait too.
	Wait   time.Duration
	Shared bool
	// The lock is lost after this time, unless it is 0.
	MaxHold time.Duration
	// Refuses a wait at once that the service expects to be in vain.
	ShedEarly bool
	Metadata  map[string]string
}

// Task is the work under a lock. Its context is that of [Guard.Context].
type Task func(ctx context.Context, guard *Guard) error

// Client takes locks. Make one for a process.
type Client struct {
	keeper  *keeper
	id      string
	timeout time.Duration
}

// New reads the files of the configuration. It does not call the service.
func New(config Config) (*Client, error) {
	t := &transport{readAt: time.Now()}
	listed := cmp.Or(strings.Join(config.Servers, ","), os.Getenv("LEASEHOLD_SERVER"), "http://127.0.0.1:7070")
	for _, one := range strings.Fields(strings.ReplaceAll(listed, ",", " ")) {
		parts, err := url.Parse(one)
		if err != nil || (parts.Scheme != "http" && parts.Scheme != "https") || parts.Host == "" || strings.ContainsAny(one, "@?#") {
			return nil, fmt.Errorf("%w: %q is not a URL like http://127.0.0.1:7070, without a password", ErrInvalid, one[strings.LastIndex(one, "@")+1:])
		}
		t.servers = append(t.servers, &server{url: strings.TrimRight(one, "/"), waits: map[*http.Request]context.CancelFunc{}})
	}
	if len(t.servers) == 0 {
		return nil, fmt.Errorf("%w: %q names no server", ErrInvalid, listed)
	}
	text, file := config.Credential, config.CredentialFile
	if text == "" && file == "" {
		text, file = os.Getenv("LEASEHOLD_CREDENTIAL"), os.Getenv("LEASEHOLD_CREDENTIAL_FILE")
	}
	if text == "" && file != "" {
		data, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
		}
		text, t.credentialFile = string(data), file
	}
	var ok bool
	if t.credential, ok = cleanCredential(text); !ok && text+file != "" {
		return nil, fmt.Errorf("%w: %s is not one word of ASCII", ErrInvalid, cmp.Or(t.credentialFile, "the credential"))
	}
	secure := cmp.Or(config.TLS.Clone(), &tls.Config{MinVersion: tls.VersionTLS12})
	if file := cmp.Or(config.CAFile, os.Getenv("LEASEHOLD_SERVER_CA")); file != "" && secure.RootCAs == nil {
		data, err := os.ReadFile(file)
		secure.RootCAs = x509.NewCertPool()
		if !secure.RootCAs.AppendCertsFromPEM([]byte(strings.TrimPrefix(string(data), "\ufeff"))) {
			return nil, fmt.Errorf("%w: %s: %w", ErrInvalid, file, cmp.Or(err, errors.New("it has no certificate")))
		}
	}
	t.http = &http.Transport{
		DialContext:         (&net.Dialer{Timeout: 2 * probe}).DialContext,
		TLSClientConfig:     secure,
		TLSHandshakeTimeout: attemptMax,
		MaxIdleConnsPerHost: 64,
		IdleConnTimeout:     avoid,
	}
	host, _ := os.Hostname()
	id := cmp.Or(config.ClientID, fmt.Sprintf("%s/%d", host, os.Getpid()))
	return &Client{&keeper{transport: t, guards: map[*Guard]bool{}}, id, cmp.Or(config.Timeout, 15*time.Second)}, nil
}

// Do runs the task under the lock. It returns [ErrNotAcquired], [ErrDenied] or [ErrUnavailable]
// without running it. After a loss it returns [ErrLost], joined with the error of the task.
func (c *Client) Do(ctx context.Context, resource string, options Options, task Task) error {
	guard, err := c.Acquire(ctx, resource, options)
	if err != nil {
		return err
	}
	return run(ctx, guard, task, 0)
}

// RunIfFree runs the task unless the lock is held, and returns whether it did. Nobody gets the lock
// until atLeast after its start, even if the task fails or this process dies: the TTL is raised to that.
func (c *Client) RunIfFree(ctx context.Context, resource string, atLeast time.Duration, options Options, task Task) (bool, error) {
	if lacksUnit(atLeast) {
		return false, fmt.Errorf("%w: atLeast is %v", ErrInvalid, atLeast)
	}
	options.TTL = max(cmp.Or(options.TTL, 10*time.Second), atLeast+atLeast/25)
	guard, err := c.Acquire(ctx, resource, options)
	if refusal := (*Error)(nil); errors.Is(err, ErrNotAcquired) && errors.As(err, &refusal) && refusal.Code != "shed" {
		return false, nil
	} else if err != nil {
		return false, err
	}
	return true, run(ctx, guard, task, atLeast)
}

func run(ctx context.Context, guard *Guard, task Task, atLeast time.Duration) (err error) {
	defer func() {
		if loss := guard.close(atLeast); loss != nil && !errors.Is(err, loss) {
			err = errors.Join(err, loss)
		}
	}()
	return task(guard.Context(ctx), guard)
}

// Acquire takes the lock, which the caller must release. The context ends only the wait.
func (c *Client) Acquire(ctx context.Context, resource string, options Options) (*Guard, error) {
	if slices.ContainsFunc([]time.Duration{options.TTL, options.Wait, options.MaxHold, c.timeout}, lacksUnit) || !utf8.ValidString(resource) {
		return nil, fmt.Errorf("%w: %q is not UTF-8, or the timeout or a time in %+v is below 1 ms", ErrInvalid, resource, options)
	} else if err := ctx.Err(); err != nil {
		return nil, err
	}
	request := body{"resource": resource, "client_id": c.id, "ttl_ms": cmp.Or(options.TTL, 10*time.Second).Milliseconds()}
	if options.Shared {
		request["mode"] = "shared"
	}
	if len(options.Metadata) > 0 {
		request["metadata"] = options.Metadata
	}
	guard, failure := c.ask(ctx, request, options)
	if failure == nil {
		return guard, nil
	} else if failure.kind == ErrUnavailable || failure.wasRepeated || ctx.Err() != nil {
		c.leave(request)
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return nil, failure
}

func (c *Client) ask(ctx context.Context, request body, options Options) (*Guard, *Error) {
	waitEnds, isLast := time.Now().Add(min(options.Wait, never/2)), true
	deadline := waitEnds.Add(c.timeout)
	// The service's gate learns of the context's deadline, and drops what would come after it.
	if end, ok := ctx.Deadline(); ok && end.Before(deadline) {
		deadline, waitEnds = end, waitEnds.Add(min(0, end.Sub(waitEnds)))
	}
	part := func() body {
		left, fields := time.Until(waitEnds), maps.Clone(request)
		if isLast = left <= partMax; options.Wait > 0 {
			fields["wait_ms"], fields["keep_place"] = max(1, min(left, partMax).Milliseconds()), !isLast
			if options.ShedEarly && isLast {
				fields["shed_early"] = true
			}
		}
		return fields
	}
	for request["request_id"] = newID(); time.Now().Before(deadline); {
		g := &Guard{keeper: c.keeper, maxHold: options.MaxHold}
		sent, failure := c.keeper.transport.call(ctx, "/v1/acquire-lock", part, deadline, &g.grant)
		switch {
		case failure == nil:
			g.ttl, g.began, g.sent, g.valid = ms(g.grant.TTLMs), clock.Now(), sent, ms(g.grant.ValidForMs)-lead
			g.due = g.valid - g.ttl*2/3
			g.ctx, g.cancel = context.WithCancelCause(context.Background())
			// If the validity has ended on the way, a repeat renews the grant.
			if g.Remaining() > 0 {
				c.keeper.keep(g)
				return g, nil
			}
		case failure.Code == "grant_ended":
			request["request_id"] = newID()
		case failure.Code == "shed" && !options.ShedEarly && failure.RetryAfterMs > 0 && failure.retryAfter() < time.Until(waitEnds):
			if !sleep(ctx, failure.retryAfter()+rand.N(ms(100))) {
				return nil, failure
			}
		case failure.Code != "wait_timeout" || isLast || failure.Policy != "": // A policy may have shortened the wait.
			return nil, failure
		}
	}
	return nil, &Error{kind: ErrUnavailable, Detail: "no grant came in time to be of use"}
}

// leave leaves the queue. If the request is not there, a repeat finds its grant.
func (c *Client) leave(request body) {
	deadline := time.Now().Add(cleanUp)
	var answer struct {
		grant
		Cancelled bool
	}
	post := func(path string, fields body) bool {
		_, failure := c.keeper.transport.call(context.Background(), path, func() body { return fields }, deadline, &answer)
		return failure == nil
	}
	if post("/v1/cancel-wait", body{"client_id": c.id, "request_id": request["request_id"]}) && !answer.Cancelled && post("/v1/acquire-lock", request) {
		post("/v1/release-lock", body{"resource": answer.Resource, "token": answer.Token})
	}
}

func lacksUnit(span time.Duration) bool { return span != 0 && span < time.Millisecond }

// newID has 128 bits of a generator that the runtime seeds from the system.
func newID() string { return fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64()) }
