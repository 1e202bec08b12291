package pool

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"strings"
	"testing"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

// tellPeer answers with the client's address, which names the connection.
func tellPeer(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/close":
		w.Header().Set("Connection", "close")
	case "/chunked":
		w.WriteHeader(http.StatusEarlyHints)
		w.(http.Flusher).Flush()
	case "/huge":
		w.Header().Set("Filler", strings.Repeat("x", MaxAnswerBytes))
	}
	_, _ = io.WriteString(w, r.RemoteAddr+r.Header.Get("Proxy-Authorization"))
}

type fixture struct {
	*Pool
	t      *testing.T
	server *httptest.Server
}

func newFixture(t *testing.T, server *httptest.Server, proxy *url.URL) fixture {
	t.Cleanup(server.Close)
	base, err := url.Parse(server.URL)
	expect.NoError(t, err)
	tlsConfig := server.Client().Transport.(*http.Transport).TLSClientConfig
	return fixture{Pool: New(base, proxy, tlsConfig), t: t, server: server}
}

func withAndWithoutTLS(t *testing.T, handler http.HandlerFunc, test func(*testing.T, fixture)) {
	t.Run("http", func(t *testing.T) { test(t, newFixture(t, httptest.NewServer(handler), nil)) })
	t.Run("https", func(t *testing.T) { test(t, newFixture(t, httptest.NewTLSServer(handler), nil)) })
}

func (f fixture) send(path string) (*http.Response, error) {
	request, err := http.NewRequest(http.MethodGet, f.server.URL+path, nil)
	expect.NoError(f.t, err)
	return f.RoundTrip(request)
}

func (f fixture) read(response *http.Response, err error) string {
	expect.NoError(f.t, err)
	text, err := io.ReadAll(response.Body)
	expect.NoError(f.t, err)
	expect.NoError(f.t, response.Body.Close())
	return string(text)
}

func (f fixture) fetch(path string) string { return f.read(f.send(path)) }

func TestAConnectionIsReusedUntilTheServerSaysClose(t *testing.T) {
	withAndWithoutTLS(t, tellPeer, func(t *testing.T, f fixture) {
		first := f.fetch("/")
		expect.Equal(t, f.fetch("/chunked"), first)
		expect.Equal(t, f.fetch("/close"), first)
		expect.Equal(t, len(f.idle), 0)
	})
}

func TestAConnectionInUseIsRetiredWithTheIdleOnes(t *testing.T) {
	withAndWithoutTLS(t, tellPeer, func(t *testing.T, f fixture) {
		inUse, err := f.send("/")
		f.fetch("/")
		f.CloseIdleConnections()
		f.read(inUse, err)
		expect.Equal(t, len(f.idle), 0)
	})
}

func TestAnUnreadOrHugeAnswerEndsItsConnection(t *testing.T) {
	withAndWithoutTLS(t, tellPeer, func(t *testing.T, f fixture) {
		response, err := f.send("/")
		expect.NoError(t, err)
		expect.NoError(t, response.Body.Close())
		expect.Equal(t, len(f.idle), 0)
		_, err = f.send("/huge")
		expect.Equal(t, err != nil, true)
	})
}

func TestAnAnswerThatCameUnaskedIsNeverRead(t *testing.T) {
	const head = "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n"
	answerTwice := func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := w.(http.Hijacker).Hijack()
		t.Cleanup(func() { _ = conn.Close() })
		_, _ = io.WriteString(conn, head+"own"+head+"odd")
	}
	withAndWithoutTLS(t, answerTwice, func(t *testing.T, f fixture) {
		expect.Equal(t, f.fetch("/"), "own")
		expect.Equal(t, f.fetch("/"), "own")
	})
}

func TestAnIdleConnectionIsFoundClosed(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("it shows only when it is used")
	}
	withAndWithoutTLS(t, tellPeer, func(t *testing.T, f fixture) {
		f.fetch("/")
		f.server.CloseClientConnections()
		expect.Eventually(t, func() bool { return !f.idle[0].isQuiet() })
	})
}

func TestASlowConnectionIsLeftToTheNextRequest(t *testing.T) {
	f := newFixture(t, httptest.NewServer(http.HandlerFunc(tellPeer)), nil)
	ctx, giveUp := context.WithCancel(context.Background())
	proceed := make(chan struct{})
	f.route.dialer.connect = func(ctx context.Context, network, address string) (net.Conn, error) {
		giveUp()
		<-proceed
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	_, err := f.get(ctx)
	expect.Is(t, err, context.Canceled)
	close(proceed)
	expect.Eventually(t, func() bool { return f.takeIdle() != nil })
}

// startProxy answers plain requests itself, with their target, and opens tunnels.
func startProxy(t *testing.T, user *url.Userinfo) *url.URL {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Proxy-Authorization") != "Basic dTpw" {
			w.WriteHeader(http.StatusProxyAuthRequired)
			return
		}
		if r.Method != http.MethodConnect {
			_, _ = io.WriteString(w, r.RequestURI)
			return
		}
		far, _ := net.Dial("tcp", r.RequestURI)
		near, _, _ := w.(http.Hijacker).Hijack()
		_, _ = io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { _, _ = io.Copy(far, near) }()
		_, _ = io.Copy(near, far)
		_ = near.Close()
	}))
	t.Cleanup(proxy.Close)
	return &url.URL{Scheme: "http", Host: proxy.Listener.Addr().String(), User: user}
}

func TestAProxyGetsAbsoluteRequestsOrATunnel(t *testing.T) {
	handler := http.HandlerFunc(tellPeer)
	proxy := startProxy(t, url.UserPassword("u", "p"))
	plain := newFixture(t, httptest.NewServer(handler), proxy)
	expect.Equal(t, plain.fetch("/path"), plain.server.URL+"/path")

	tunnelled := newFixture(t, httptest.NewTLSServer(handler), proxy)
	expect.Equal(t, strings.Contains(tunnelled.fetch("/"), "Basic"), false)

	_, err := newFixture(t, httptest.NewTLSServer(handler), startProxy(t, nil)).send("/")
	expect.Equal(t, expect.As[*TunnelError](t, err).Status, http.StatusProxyAuthRequired)
}

func TestTheServersNameIsVerified(t *testing.T) {
	f := newFixture(t, httptest.NewTLSServer(http.HandlerFunc(tellPeer)), nil)
	expect.Equal(t, f.route.tls.ServerName, "127.0.0.1")
	f.route.tls.ServerName = "other.invalid"
	_, err := f.send("/")
	expect.Contains(t, expect.As[*tls.CertificateVerificationError](t, err).Error(), "other.invalid")
}
