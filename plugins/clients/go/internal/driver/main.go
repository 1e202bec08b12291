// Driver lets the conformance runner drive this client.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	client, err := newClient()
	if err != nil {
		return err
	}
	d := &driver{client: client, locks: map[string]*lock{}, events: json.NewEncoder(os.Stdout)}
	orders := json.NewDecoder(os.Stdin)
	for {
		var o order
		err := orders.Decode(&o)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("reading an order: %w", err)
		}
		d.start(o)
	}
}

func newClient() (*leasehold.Client, error) {
	timeout, err := time.ParseDuration(os.Getenv("TIMEOUT_MS") + "ms")
	if err != nil {
		return nil, fmt.Errorf("TIMEOUT_MS: %w", err)
	}
	level := slog.LevelError
	if os.Getenv("LOG") == "1" {
		level = slog.LevelDebug
	}
	return leasehold.New(leasehold.Config{
		Timeout:       timeout,
		Proxy:         os.Getenv("PROXY"),
		WrapTransport: newTracer,
		Combine:       leasehold.CombineAlways,
		Logger:        slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})),
	})
}
