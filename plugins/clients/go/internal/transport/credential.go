// The bearer credential that goes with each request. A credential from a file is read again every
// few seconds and after a 401, so that it can be rotated while the client runs.

package transport

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

// reloadInterval is short, so that a rotated secret is usually in use before the old one is
// revoked.
const reloadInterval = 5 * time.Second

// Credential is a secret that is either fixed or read from a file. The zero value has no secret.
type Credential struct {
	file string

	mu     sync.Mutex
	secret string
	readAt time.Time
}

// FixedCredential returns a credential that never changes.
func FixedCredential(text string) (*Credential, error) {
	secret, err := parseSecret(text)
	if err != nil {
		return nil, err
	}
	return &Credential{secret: secret}, nil
}

// FileCredential reads the file now, and again while the credential is in use.
func FileCredential(file string) (*Credential, error) {
	secret, err := readSecret(file)
	if err != nil {
		return nil, err
	}
	return &Credential{file: file, secret: secret, readAt: time.Now()}, nil
}

// IsSet reports whether there is a secret to send.
func (c *Credential) IsSet() bool { return c.current() != "" }

// current returns the secret. If the file is due to be read again, that happens in the background,
// so that a slow disk never delays a renewal.
func (c *Credential) current() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.file != "" && time.Since(c.readAt) > reloadInterval {
		c.readAt = time.Now()
		go c.reload()
	}
	return c.secret
}

// reload reads the file again. If that fails, the last secret stays in use.
func (c *Credential) reload() {
	// Only a regular file is read again, because a pipe can be read only once.
	if info, err := os.Stat(c.file); err != nil || !info.Mode().IsRegular() {
		return
	}
	secret, err := readSecret(c.file)
	if err != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.secret = secret
}

func readSecret(file string) (string, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	secret, err := parseSecret(string(data))
	if err != nil {
		return "", fmt.Errorf("%s: %w", file, err)
	}
	return secret, nil
}

func parseSecret(text string) (string, error) {
	secret := strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	if secret == "" || strings.ContainsFunc(secret, func(r rune) bool { return r < '!' || r > '~' }) {
		return "", errors.New("the credential is not one word of printable ASCII")
	}
	return secret, nil
}
