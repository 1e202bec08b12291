package leasehold

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"testing"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

type settingRow[T any] struct {
	Name, Value, Credential, Proxy string
	Means                          T
	Refused, Hidden                string
}

// settingsTable says what a value means in every language.
type settingsTable struct {
	Servers   []settingRow[[]string]
	NoServers struct {
		Values  []string
		Default string
	} `json:"no_servers"`
	Credentials     []settingRow[string]
	LeftOut         struct{ Values []string } `json:"left_out"`
	Headers         []settingRow[*string]
	ReservedHeaders []string `json:"reserved_headers"`
}

func readSettings(t *testing.T) (table settingsTable) {
	data, err := os.ReadFile("../conformance/settings.json")
	if _, missing := os.Stat("../conformance"); errors.Is(missing, fs.ErrNotExist) {
		t.Skip("the table is not part of the module")
	}
	expect.NoError(t, err)
	expect.NoError(t, json.Unmarshal(data, &table))
	return table
}

func expectRefused(t *testing.T, config Config, shown, hidden string) {
	t.Helper()
	_, err := New(config)
	expect.Is(t, err, ErrInvalid)
	expect.Contains(t, strings.ToLower(err.Error()), strings.ToLower(shown))
	expect.Equal(t, hidden != "" && strings.Contains(err.Error(), hidden), false)
}

func expectServers(t *testing.T, config Config, want ...string) {
	t.Helper()
	servers, err := config.servers()
	expect.NoError(t, err)
	expect.Equal(t, fmt.Sprint(servers), fmt.Sprint(want))
}

// sentHeader returns the header of a request of such a client, without sending the request.
func sentHeader(t *testing.T, config Config) http.Header {
	t.Helper()
	recorder := &headerRecorder{}
	config.WrapTransport = func(http.RoundTripper) http.RoundTripper { return recorder }
	client, err := New(config)
	expect.NoError(t, err)
	_, err = client.Release(context.Background(), "a", 1)
	expect.NoError(t, err)
	return recorder.header
}

type headerRecorder struct{ header http.Header }

func (h *headerRecorder) RoundTrip(request *http.Request) (*http.Response, error) {
	h.header = request.Header
	body := io.NopCloser(strings.NewReader(`{"released":true}`))
	return &http.Response{StatusCode: http.StatusOK, Body: body}, nil
}

func TestServersMeanWhatTheSharedTableSays(t *testing.T) {
	table := readSettings(t)
	for _, row := range table.Servers {
		t.Run(row.Value, func(t *testing.T) {
			t.Setenv("LEASEHOLD_SERVER", row.Value)
			for _, config := range []Config{{Servers: []string{row.Value}}, {}} {
				if row.Refused != "" {
					expectRefused(t, config, row.Refused, row.Hidden)
				} else {
					expectServers(t, config, row.Means...)
				}
			}
		})
	}
	for _, value := range table.NoServers.Values {
		t.Setenv("LEASEHOLD_SERVER", value)
		expectServers(t, Config{}, table.NoServers.Default)
		expectRefused(t, Config{Servers: []string{value}}, "names no server", "")
	}
}

func TestCredentialsMeanWhatTheSharedTableSays(t *testing.T) {
	for _, row := range readSettings(t).Credentials {
		t.Setenv("LEASEHOLD_CREDENTIAL", row.Value)
		for _, config := range []Config{{Credential: row.Value}, {}} {
			expect.Equal(t, sentHeader(t, config).Get("Authorization"), "Bearer "+row.Means)
		}
	}
}

func TestABlankSettingIsLeftOut(t *testing.T) {
	for _, blank := range readSettings(t).LeftOut.Values {
		for _, name := range []string{"CREDENTIAL", "CREDENTIAL_FILE", "SERVER_CA"} {
			t.Setenv("LEASEHOLD_"+name, blank)
		}
		config := Config{Credential: blank, CredentialFile: blank, CAFile: blank, Proxy: blank}
		expect.Equal(t, sentHeader(t, config).Get("Authorization"), "")
		t.Setenv("LEASEHOLD_CREDENTIAL", "sesame")
		expect.Equal(t, sentHeader(t, config).Get("Authorization"), "Bearer sesame")
		expect.Equal(t, Config{ClientID: blank}.clientID(), Config{}.clientID())
	}
}

func TestHeadersMeanWhatTheSharedTableSays(t *testing.T) {
	table := readSettings(t)
	for _, row := range table.Headers {
		t.Run(row.Name, func(t *testing.T) {
			config := Config{Credential: row.Credential, Proxy: row.Proxy}
			config.Headers = http.Header{row.Name: {row.Value}}
			switch {
			case row.Refused != "":
				expectRefused(t, config, row.Refused, row.Hidden)
			case row.Means == nil:
				expect.Equal(t, len(sentHeader(t, config).Values(row.Name)), 0)
			default:
				expect.Equal(t, sentHeader(t, config).Get(row.Name), *row.Means)
			}
		})
	}
	for _, name := range table.ReservedHeaders {
		expectRefused(t, Config{Headers: http.Header{name: {"sesame"}}}, name, "sesame")
	}
}
