package pool

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"time"
)

// It covers the lookup, the dial, the tunnel and the handshake, each with a lost packet.
const connectTimeout = 7 * time.Second

// ErrProxyLogin stands for a 407, with which a proxy passes nothing on.
var ErrProxyLogin = errors.New("the proxy refuses the login with HTTP 407")

// TunnelError is a proxy's refusal of CONNECT.
type TunnelError struct {
	Status int
}

func (e *TunnelError) Error() string {
	if e.Status == http.StatusProxyAuthRequired {
		return ErrProxyLogin.Error()
	}
	return fmt.Sprintf("the proxy refuses CONNECT with HTTP %d %s",
		e.Status, http.StatusText(e.Status))
}

// route is the way to a server, with or without a proxy and TLS.
type route struct {
	dialer *dialer
	// server and proxy are a host and port each. The latter may be empty.
	server      string
	proxy       string
	proxyHeader http.Header
	// tls is nil for plain HTTP.
	tls *tls.Config
}

func newRoute(server, proxy *url.URL, tlsConfig *tls.Config) *route {
	r := &route{dialer: newDialer(), server: hostPort(server), proxyHeader: http.Header{}}
	if server.Scheme == "https" {
		r.tls = tlsConfig.Clone()
		r.tls.ServerName = cmp.Or(r.tls.ServerName, server.Hostname())
		// A configuration that the application also uses elsewhere may offer HTTP/2.
		r.tls.NextProtos = nil
	}
	if proxy == nil {
		return r
	}
	r.proxy = hostPort(proxy)
	if proxy.User != nil {
		password, _ := proxy.User.Password()
		pair := base64.StdEncoding.EncodeToString([]byte(proxy.User.Username() + ":" + password))
		r.proxyHeader.Set("Proxy-Authorization", "Basic "+pair)
	}
	return r
}

func hostPort(u *url.URL) string {
	defaultPort := "80"
	if u.Scheme == "https" {
		defaultPort = "443"
	}
	return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPort))
}

func (r *route) connect(ctx context.Context) (*conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, connectTimeout, errDialTimeout)
	defer cancel()
	socket, err := r.dialer.dial(ctx, "tcp", cmp.Or(r.proxy, r.server))
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	plain := newConn(socket, socket)
	if r.tls == nil {
		return plain, nil
	}
	stream, err := r.secure(ctx, plain)
	if err != nil {
		plain.close()
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	return newConn(socket, stream), nil
}

func (r *route) secure(ctx context.Context, plain *conn) (*tls.Conn, error) {
	if r.proxy != "" {
		if err := r.openTunnel(ctx, plain); err != nil {
			return nil, err
		}
	}
	stream := tls.Client(plain.socket, r.tls)
	return stream, stream.HandshakeContext(ctx)
}

func (r *route) openTunnel(ctx context.Context, plain *conn) error {
	stop := context.AfterFunc(ctx, plain.close)
	defer stop()
	request := &http.Request{
		Method: http.MethodConnect,
		URL:    &url.URL{Host: r.server},
		Header: r.proxyHeader,
	}
	// The body of this answer is the tunnel, so it is neither read nor closed.
	response, err := plain.exchange(request, (*http.Request).Write)
	if err != nil {
		return fmt.Errorf("asking the proxy to CONNECT: %w", err)
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		return &TunnelError{Status: response.StatusCode}
	}
	return nil
}

// write addresses the request to the proxy if that is who reads it.
func (r *route) write(request *http.Request, to io.Writer) error {
	if r.proxy == "" || r.tls != nil {
		return request.Write(to)
	}
	request = request.Clone(request.Context())
	maps.Copy(request.Header, r.proxyHeader)
	return request.WriteProxy(to)
}
