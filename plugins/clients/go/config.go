package leasehold

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

const (
	defaultServer = "http://127.0.0.1:7070"
	// It outlasts a failover with room to spare.
	defaultTimeout = 15 * time.Second
)

// dashboardPage matches an address from the browser's address bar. Behind a gateway, /ui/prod may
// be the prefix of a node, so a page below /ui counts only if it has a query or a fragment.
var dashboardPage = regexp.MustCompile(`^(\w+://[^?#]+)/ui(/|(/[^/?#]*)?[?#].*)?$`)

// Config describes a [Client]. What is left out comes from the LEASEHOLD_* variables. A blank
// string counts as left out, except among the Servers.
type Config struct {
	// Servers are the URLs of all nodes, or of one address in front of them.
	Servers []string
	// ClientID is what others see as the holder. It is HOST/PID by default.
	ClientID string
	// Credential is a secret or a JSON web token.
	Credential string
	// CredentialFile has the credential, and is read again every few seconds.
	CredentialFile string
	// CAFile has the CA certificates to trust in place of the machine's.
	CAFile string
	// TLS is for further settings, such as a client certificate.
	TLS *tls.Config
	// Timeout limits a call with its retries, beyond its wait for the lock. It is 15 s by default.
	Timeout time.Duration
	// Proxy is a URL like http://user:password@host:3128. HTTP_PROXY and its kin are ignored.
	Proxy string
	// Logger is [slog.Default] by default.
	Logger *slog.Logger
	// WrapTransport is called for each server with its RoundTripper, and returns the one to use.
	// The context of a request has the values of its caller's, and that of a renewal has none.
	// A RoundTripper that does not call base must see to TLS, the proxy and DNS itself, and should
	// have the method CloseIdleConnections, which the client calls after a failure.
	WrapTransport func(base http.RoundTripper) http.RoundTripper
	// Headers go with every request to the servers, such as the key for an identity proxy.
	Headers http.Header
	// Combine says whether concurrent acquires and releases may share a request.
	Combine Combining
}

// Combining is a value for [Config.Combine].
type Combining int

const (
	// CombineAuto combines calls unless WrapTransport is set, which may trace each of them.
	CombineAuto Combining = iota
	// CombineAlways also combines under WrapTransport. A shared request has no caller's values.
	CombineAlways
	// CombineNever gives each call a request of its own.
	CombineNever
)

// logger is asked for each line, so that a later slog.SetDefault takes effect.
func (c Config) logger() *slog.Logger { return cmp.Or(c.Logger, slog.Default()) }

// given returns "" for a blank setting, such as a variable that a template has left unfilled.
func given(setting string) string {
	if strings.TrimSpace(setting) == "" {
		return ""
	}
	return setting
}

func (c Config) clientID() string {
	host, _ := os.Hostname() // The id is only a label, and the process id alone will do.
	id := cmp.Or(given(c.ClientID), fmt.Sprintf("%s/%d", host, os.Getpid()))
	// JSON would replace such bytes too, and the grant would then seem to be another client's.
	return strings.ToValidUTF8(id, "\ufffd")
}

func (c Config) transport() (*transport.Transport, error) {
	servers, serversErr := c.servers()
	credential, credentialErr := c.credential()
	tlsConfig, tlsErr := c.tlsConfig()
	proxy, proxyErr := c.proxy()
	if err := cmp.Or(serversErr, credentialErr, tlsErr, proxyErr); err != nil {
		return nil, err
	}
	headers, err := c.headers(credential.IsSet(), proxy != nil)
	if err != nil {
		return nil, err
	}
	return transport.New(transport.Config{
		Servers:    servers,
		Credential: credential,
		TLS:        tlsConfig,
		Proxy:      proxy,
		Headers:    headers,
		Wrap:       c.WrapTransport,
		Log:        c.logger,
		Combines:   c.Combine == CombineAlways || (c.Combine == CombineAuto && c.WrapTransport == nil),
	})
}

func (c Config) servers() ([]*url.URL, error) {
	list := strings.Join(c.Servers, ",")
	// Only the variable may be blank. For blank Servers, the default could be another service.
	if len(c.Servers) == 0 {
		list = cmp.Or(strings.Trim(os.Getenv("LEASEHOLD_SERVER"), ", \t\r\n"), defaultServer)
	}
	// This comes before the split, because a password may have a comma.
	if strings.Contains(list, "@") {
		return nil, fmt.Errorf("the server %q must be a URL without a password", redact(list))
	}
	var servers []*url.URL
	for _, server := range strings.Split(list, ",") {
		if server = strings.TrimSpace(server); server == "" {
			continue
		}
		parsed, ok := parseBaseURL(serverURL(server))
		if !ok {
			return nil, fmt.Errorf("the server address %q is not a single URL like %s",
				server, defaultServer)
		}
		servers = append(servers, parsed)
	}
	if len(servers) == 0 {
		return nil, fmt.Errorf("the server list %q names no server", list)
	}
	return servers, nil
}

// serverURL also reads the address that a node prints, and the address of a page of its dashboard.
func serverURL(text string) string {
	// To another machine, plain HTTP could give the credential away.
	address, _ := netip.ParseAddrPort(strings.Replace(text, "localhost:", "127.0.0.1:", 1))
	if address.Addr().IsLoopback() {
		return "http://" + text
	}
	return dashboardPage.ReplaceAllString(text, "$1")
}

// parseBaseURL leaves the parser's error out, because that would repeat a password.
func parseBaseURL(text string) (*url.URL, bool) {
	parsed, err := url.Parse(strings.TrimRight(text, "/"))
	if err != nil || parsed.Hostname() == "" || strings.ContainsAny(text, "?# ") {
		return nil, false
	}
	port, err := strconv.ParseUint(cmp.Or(parsed.Port(), "80"), 10, 16)
	return parsed, err == nil && port != 0 && (parsed.Scheme == "http" || parsed.Scheme == "https")
}

// proxy returns nil if there is none.
func (c Config) proxy() (*url.URL, error) {
	if given(c.Proxy) == "" {
		return nil, nil
	}
	proxy, ok := parseBaseURL(strings.TrimSpace(c.Proxy))
	if !ok || proxy.Scheme != "http" || proxy.Path != "" {
		return nil, fmt.Errorf("the proxy %q is not a URL like http://host:3128", redact(c.Proxy))
	}
	return proxy, nil
}

// redact hides what may be a password in a URL that does not parse.
func redact(text string) string {
	if at := strings.LastIndex(text, "@"); at >= 0 {
		return "..." + text[at:]
	}
	return text
}

func (c Config) credential() (*transport.Credential, error) {
	if given(c.Credential) == "" && given(c.CredentialFile) == "" {
		c.Credential = os.Getenv("LEASEHOLD_CREDENTIAL")
		c.CredentialFile = os.Getenv("LEASEHOLD_CREDENTIAL_FILE")
	}
	switch {
	case given(c.Credential) != "":
		return transport.FixedCredential(c.Credential)
	case given(c.CredentialFile) != "":
		return transport.FileCredential(c.CredentialFile)
	}
	return &transport.Credential{}, nil
}

func (c Config) tlsConfig() (*tls.Config, error) {
	config := cmp.Or(c.TLS.Clone(), &tls.Config{MinVersion: tls.VersionTLS12})
	file := cmp.Or(given(c.CAFile), given(os.Getenv("LEASEHOLD_SERVER_CA")))
	if file == "" || config.RootCAs != nil {
		return config, nil
	}
	pem, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	config.RootCAs = x509.NewCertPool()
	if !config.RootCAs.AppendCertsFromPEM(bytes.TrimPrefix(pem, []byte("\ufeff"))) {
		return nil, fmt.Errorf("the CA file %s contains no certificate", file)
	}
	return config, nil
}
