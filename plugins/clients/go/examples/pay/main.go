// Pay pays into an account in HTTP storage behind a fence: pay STORAGE_URL AMOUNT
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
)

func main() {
	locks, err := leasehold.New(leasehold.Config{})
	if err == nil {
		err = locks.Do(context.Background(), "account/42", leasehold.Options{TTL: 3 * time.Second, Wait: time.Minute}, pay)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func pay(ctx context.Context, guard *leasehold.Guard) error {
	amount, err := strconv.Atoi(os.Args[2])
	if err != nil {
		return err
	}
	// The read carries the token too. From then on no older holder can write.
	text, err := call(ctx, guard, "GET", "")
	if err != nil {
		return err
	}
	balance, err := strconv.Atoi(text)
	if err != nil {
		return err
	}
	// A loss ends the context. If the write is on its way already, the fence refuses it with 412.
	if _, err = call(ctx, guard, "PUT", strconv.Itoa(balance+amount)); err == nil {
		fmt.Printf("token %d: balance %d\n", guard.Token(), balance+amount)
	}
	return err
}

func call(ctx context.Context, guard *leasehold.Guard, method, body string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, method, os.Args[1]+"/account/42", strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.Header = guard.Header()
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= 300 {
		err = fmt.Errorf("%s: %s %s", method, response.Status, text)
	}
	return string(text), err
}
