package broker

import (
	"context"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A stopped broker disappears from the metadata, and one that has lost a coordinator lists
// none of its keys. So ListGroups and ListTransactions can succeed at every broker and still
// be incomplete. The proof that they are not is a key for each partition of the coordinators'
// topic, which some broker serves. FindCoordinator would create that topic, and does not show
// that a coordinator has loaded its partition.

// ProbePrefix begins the unused names that are described only to see the response.
const ProbePrefix = "rcc-probe-"

const maxParallelBrokers = 16

// CoordinatorProbes returns unused keys that cover a topic of up to n partitions. Kafka
// assigns a key by its Java hash code, and theirs are consecutive for n up to 31^4.
func CoordinatorProbes(n int) []string {
	const base = 31 // the multiplier of the hash code
	keys := make([]string, n)
	for i := range keys {
		var digits [4]byte
		rest := i
		for d := len(digits) - 1; d >= 0; d-- {
			digits[d] = 'A' + byte(rest%base)
			rest /= base
		}
		keys[i] = ProbePrefix + string(digits[:])
	}
	return keys
}

// DescribeKeys returns a broker's error code for each group or transactional ID.
type DescribeKeys func(ctx context.Context, to kmsg.Requestor, keys []string) (map[string]int16, error)

// GroupKeys is the [DescribeKeys] of group coordinators.
func GroupKeys(ctx context.Context, to kmsg.Requestor, keys []string) (map[string]int16, error) {
	resp, err := (&kmsg.DescribeGroupsRequest{Groups: keys}).RequestWith(ctx, to)
	if err != nil {
		return nil, err
	}
	codes := make(map[string]int16, len(keys))
	for _, g := range resp.Groups {
		codes[g.Group] = g.ErrorCode
	}
	return codes, nil
}

// TransactionKeys is the [DescribeKeys] of transaction coordinators.
func TransactionKeys(ctx context.Context, to kmsg.Requestor, keys []string) (map[string]int16, error) {
	resp, err := (&kmsg.DescribeTransactionsRequest{TransactionalIDs: keys}).RequestWith(ctx, to)
	if err != nil {
		return nil, err
	}
	codes := make(map[string]int16, len(keys))
	for _, t := range resp.TransactionStates {
		codes[t.TransactionalID] = t.ErrorCode
	}
	return codes, nil
}

// Coordinators describes the keys at every broker. It returns the broker that serves each
// key now, or the lowest if several do, and omits a key that none serves. failures holds the
// error of each broker that could not tell for some key.
func Coordinators(
	ctx context.Context, brokers []int32, to func(int32) kmsg.Requestor, describe DescribeKeys, keys []string,
) (served map[string]int32, failures map[int32]error) {
	served = make(map[string]int32, len(keys))
	failures = make(map[int32]error)
	var mu sync.Mutex
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxParallelBrokers)
	for _, id := range brokers {
		slots <- struct{}{}
		wg.Go(func() {
			own, err := servedKeys(ctx, to(id), describe, keys)
			<-slots
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failures[id] = err
			}
			for _, key := range own {
				if other, ok := served[key]; !ok || id < other {
					served[key] = id
				}
			}
		})
	}
	wg.Wait()
	return served, failures
}

// servedKeys returns the keys for which a broker is the loaded coordinator.
func servedKeys(ctx context.Context, to kmsg.Requestor, describe DescribeKeys, keys []string) (served []string, err error) {
	codes, err := describe(ctx, to, keys)
	if err != nil {
		return nil, err
	}
	for _, key := range keys {
		switch code, ok := codes[key]; {
		case !ok:
			err = ErrOmitted
		case code == 0, code == kerr.GroupIDNotFound.Code, code == kerr.TransactionalIDNotFound.Code:
			served = append(served, key)
		case code != kerr.NotCoordinator.Code:
			err = kerr.ErrorForCode(code)
		}
	}
	return served, err
}
