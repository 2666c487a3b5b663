package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

type invoice struct {
	ID      int64  `json:"id"`
	Account string `json:"account"`
	Cents   int64  `json:"cents"`
}

type biller struct {
	// charge must be idempotent: it gets an invoice again after a crash, and after a timeout of a call that succeeded.
	charge func(context.Context, invoice) error
}

func (b biller) bill(ctx context.Context, r *kgo.Record) error {
	var in invoice
	if err := json.Unmarshal(r.Value, &in); err != nil {
		return rcworker.Permanent(err) // no retry can help
	}
	if in.ID == 0 {
		return rcworker.Permanent(errors.New("the invoice has no ID")) // charge recognizes a repeat by it
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return b.charge(ctx, in) // retried until it succeeds
}

func printInvoice(_ context.Context, in invoice) error {
	_, err := fmt.Printf("invoice %d: %d cents from %q\n", in.ID, in.Cents, in.Account)
	return err
}

func newBillingClient() *http.Client {
	return &http.Client{
		Transport: &http.Transport{MaxIdleConnsPerHost: 64}, // one for each handler
		// After a redirect, as to a login page, a GET would succeed without a charge.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// postTo charges through an HTTP API that applies each Idempotency-Key once.
func postTo(client *http.Client, url string) func(context.Context, invoice) error {
	return func(ctx context.Context, in invoice) error {
		body, err := json.Marshal(in)
		if err != nil {
			return err
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
		if err != nil {
			return err
		}
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("Idempotency-Key", strconv.FormatInt(in.ID, 10))
		resp, err := client.Do(req)
		if err != nil {
			return err
		}
		_, _ = io.Copy(io.Discard, resp.Body) // so that the connection is reused
		_ = resp.Body.Close()
		switch {
		case resp.StatusCode/100 == 2:
			return nil
		case resp.StatusCode == http.StatusUnprocessableEntity:
			return rcworker.Permanent(errors.New("the billing API has rejected the invoice"))
		default:
			return fmt.Errorf("the billing API has responded with status %d", resp.StatusCode)
		}
	}
}
