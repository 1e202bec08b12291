// Pay pays into an account in HTTP storage behind a fence: PAYMENT_ID=ID pay STORAGE_URL AMOUNT
//
// A fence is a check in front of the storage that refuses a token lower than the highest it has
// seen.
//
// The lock can be lost after the write has succeeded, and the payment may then be run again. So the
// write stores the payment's id in a line below the balance, and a second run adds nothing. A fence
// cannot stop a call to an outside payment provider: see docs/charge-once.md.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
)

var payment = os.Getenv("PAYMENT_ID")

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: pay STORAGE_URL AMOUNT")
	}
	if payment == "" || strings.ContainsAny(payment, "\r\n") {
		log.Fatalf("PAYMENT_ID=%q must name the payment in one line, the same in each retry", payment)
	}
	locks, err := leasehold.New(leasehold.Config{})
	if err != nil {
		log.Fatal(err)
	}
	options := leasehold.Options{TTL: 3 * time.Second, Wait: time.Minute}
	if err := locks.Do(context.Background(), "account/42", options, pay); err != nil {
		log.Fatal(err)
	}
}

func pay(ctx context.Context, guard *leasehold.Guard) error {
	amount, err := strconv.Atoi(os.Args[2])
	if err != nil {
		return err
	}
	// The read carries the token too. From then on the fence lets no older holder write.
	text, err := call(ctx, guard, "GET", "")
	if err != nil {
		return err
	}
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	balance, err := strconv.Atoi(lines[0])
	if err != nil {
		return err
	}
	if paid := lines[1:]; !slices.Contains(paid, payment) {
		balance += amount
		lines[0] = strconv.Itoa(balance)
		account := strings.Join(append(lines, payment), "\n")
		// A loss of the lock ends the context. If the write is already on its way, and a newer holder
		// has used the account, the fence refuses the write with 412.
		if _, err := call(ctx, guard, "PUT", account); err != nil {
			return err
		}
	}
	fmt.Printf("token %d: balance %d\n", guard.Token(), balance)
	return nil
}

func call(ctx context.Context, guard *leasehold.Guard, method, body string) (string, error) {
	url := os.Args[1] + "/account/42"
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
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
