package txns

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
)

const (
	requestTimeout = 5 * time.Second
	retryBackoff   = 250 * time.Millisecond
	maxAttempts    = 3
	batchSize      = 1000 // partitions or transactional IDs per request
	maxInFlight    = 16   // brokers queried concurrently
)

var errUnsupported = errors.New("the broker does not support this API")

type sendFunc func(context.Context, kmsg.Request) (kmsg.Response, error)

// boundedRequestor limits the time of each request.
type boundedRequestor struct {
	send    sendFunc
	timeout time.Duration
}

func (in *Inspector) bounded(send sendFunc) kmsg.Requestor {
	return boundedRequestor{send, max(requestTimeout, in.RequestTimeout)}
}

func (b boundedRequestor) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, b.timeout, fmt.Errorf("no response within %s", b.timeout))
	defer cancel()
	resp, err := b.send(ctx, req)
	switch {
	case err == nil:
		return resp, nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case broker.IsUnsupported(err):
		return nil, errUnsupported
	}
	return nil, err
}

// node sends requests to one broker, and retries connection errors.
func (in *Inspector) node(id int32) kmsg.Requestor {
	return in.bounded(in.Client.Broker(int(id)).RetriableRequest)
}

// requiredACLs lists the ACL that Kafka checks for each request.
var requiredACLs = map[kmsg.Key]string{
	kmsg.Metadata:             "DESCRIBE on the topic",
	kmsg.ListOffsets:          "DESCRIBE on the topic",
	kmsg.Fetch:                "READ on the topic",
	kmsg.DescribeProducers:    "READ on the topic",
	kmsg.DescribeTransactions: "DESCRIBE on the transactional ID",
	kmsg.DescribeACLs:         "DESCRIBE on the cluster",
	kmsg.WriteTxnMarkers:      "ALTER or CLUSTER_ACTION on the cluster",
	kmsg.InitProducerID:       "WRITE on the transactional ID",
}

// RequestError is a failed request. Its message names a missing ACL.
type RequestError struct {
	Key    kmsg.Key
	Broker int32 // or AnyBroker
	Err    error
}

// AnyBroker stands for a broker that kgo chose.
const AnyBroker = -1

func (e *RequestError) Unwrap() error { return e.Err }

func (e *RequestError) Error() string {
	request := e.Key.Name()
	cause := e.Err.Error()
	if e.Broker >= 0 {
		request += fmt.Sprint(" to broker ", e.Broker)
	}
	if code, ok := errors.AsType[*kerr.Error](e.Err); ok {
		cause = code.Message
	}
	if acl := requiredACLs[e.Key]; acl != "" && broker.IsAuthorization(e.Err) {
		cause += ", missing ACL: " + acl
	}
	return request + ": " + cause
}

// wrap returns err as a RequestError, or nil.
func wrap(key kmsg.Key, node int32, err error) error {
	if err == nil {
		return nil
	}
	return &RequestError{key, node, err}
}

// eachBroker calls query for the brokers concurrently and concatenates the results.
func eachBroker[T Finding | Transaction | followerState | string](brokers []int32, query func(int32) ([]T, error)) (all []T, first error) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	slots := make(chan struct{}, maxInFlight)
	for _, id := range brokers {
		slots <- struct{}{}
		wg.Go(func() {
			results, err := query(id)
			<-slots
			mu.Lock()
			defer mu.Unlock()
			all = append(all, results...)
			if first == nil {
				first = err
			}
		})
	}
	wg.Wait()
	return all, first
}
