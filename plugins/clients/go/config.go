// A client's settings: their defaults, the LEASEHOLD_* environment variables that stand in for
// them, and their checks.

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
	// defaultTimeout lets a call outlast the election of a new leader, with room to spare.
	defaultTimeout = 15 * time.Second
)

// dashboardPage matches the URL of a page of a node's dashboard, as a user copies it from the
// browser. Its first group is the node's base URL. Behind a gateway, a path like /ui/prod may
// itself be the base of a node, so a path below /ui counts as a page only if it has a query or a
// fragment.
var dashboardPage = regexp.MustCompile(`^(\w+://[^?#]+)/ui(/|(/[^/?#]*)?[?#].*)?$`)

// Config describes a [Client]. Servers, the credential and CAFile come from the LEASEHOLD_*
// environment variables if they are left out. A blank string counts as left out, except that
// Servers with only blank strings are an error.
type Config struct {
	// Servers are the URLs of all nodes, or of one address in front of them.
	Servers []string
	// ClientID is what others see as the holder. It is HOST/PID by default.
	ClientID string
	// Credential is a secret or a JSON web token.
	Credential string
	// CredentialFile names a file with the credential. The file is read again every few seconds.
	CredentialFile string
	// CAFile has the CA certificates to trust in place of the machine's.
	CAFile string
	// TLS is for further settings, such as a client certificate.
	TLS *tls.Config
	// Timeout limits a call with its retries, beyond its wait for the lock. It is 15 s by default.
	Timeout time.Duration
	// Proxy is a URL like http://user:password@host:3128. Variables such as HTTP_PROXY are ignored.
	Proxy string
	// Logger is [slog.Default] by default.
	Logger *slog.Logger
	// WrapTransport is called for each server with its RoundTripper, and returns the one to use. The
	// context of a request has the values of the caller's context, and the context of a renewal has
	// no values. A RoundTripper that does not call base must handle TLS, the proxy and DNS itself,
	// and should have the method CloseIdleConnections, which the client calls after a failure.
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
	// CombineAlways combines calls even if WrapTransport is set. The context of a combined request
	// has none of its callers' values.
	CombineAlways
	// CombineNever gives each call a request of its own.
	CombineNever
)

// logger is called for each line of the log, so that a later slog.SetDefault takes effect.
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
	// The JSON encoder would replace invalid bytes too. The id in the grant would then differ from
	// this one, and the client would reject the grant as another client's.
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
	// A blank variable means the default server, but blank Servers are an error. The caller meant to
	// name a service, and the default could be a different one.
	if len(c.Servers) == 0 {
		list = cmp.Or(strings.Trim(os.Getenv("LEASEHOLD_SERVER"), ", \t\r\n"), defaultServer)
	}
	// This check comes before the split. A password may contain a comma, and the error for a part of
	// the address would then show a part of the password.
	if strings.Contains(list, "@") {
		return nil, fmt.Errorf("the server %q must be a URL without a password", redact(list))
	}
	var servers []*url.URL
	for server := range strings.SplitSeq(list, ",") {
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

// serverURL turns two other forms of an address into a base URL: HOST:PORT, as a node prints it,
// and the URL of a page of the dashboard.
func serverURL(text string) string {
	// Only a loopback address gets http:// added. Plain HTTP to another machine could give the
	// credential away.
	address, _ := netip.ParseAddrPort(strings.Replace(text, "localhost:", "127.0.0.1:", 1))
	if address.Addr().IsLoopback() {
		return "http://" + text
	}
	return dashboardPage.ReplaceAllString(text, "$1")
}

// parseBaseURL accepts an http or https URL without a query or a fragment. It does not return the
// parser's error, because that error quotes the URL with any password in it.
func parseBaseURL(text string) (*url.URL, bool) {
	parsed, err := url.Parse(strings.TrimRight(text, "/"))
	if err != nil || parsed.Hostname() == "" || strings.ContainsAny(text, "?# ") {
		return nil, false
	}
	port, err := strconv.ParseUint(cmp.Or(parsed.Port(), "80"), 10, 16)
	return parsed, err == nil && port != 0 && (parsed.Scheme == "http" || parsed.Scheme == "https")
}

// proxy returns nil if no proxy is configured.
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

// tlsConfig returns a copy of [Config.TLS], and adds the CA file unless the copy has RootCAs.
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
