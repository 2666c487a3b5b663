package conformance

import (
	"cmp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// fetchEditor modifies a Fetch response in place.
type fetchEditor func(*kmsg.FetchRequest, *kmsg.FetchResponse)

func (a fetchEditor) fault() mutant.Fault {
	return mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *mutant.Call) {
		a(c.Request.(*kmsg.FetchRequest), c.Response.(*kmsg.FetchResponse))
	}}
}

// everyNth applies edit to the response of every nth matching request.
func everyNth(n int, match func(*kmsg.FetchRequest) bool, edit fetchEditor) fetchEditor {
	count := 0
	return func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
		if !match(req) {
			return
		}
		count++
		if count%n == 0 {
			edit(req, resp)
		}
	}
}

func inSession(req *kmsg.FetchRequest) bool { return req.SessionEpoch > 0 }

func TestLegalFetchVariationsDoNotFail(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs many scenarios for each fault")
	t.Parallel()
	sessions := []string{"P-07"}
	for _, test := range []struct {
		name      string
		broker    fetchEditor
		scenarios []string
		want      Outcome
	}{
		{
			"throttles", everyNth(3, func(req *kmsg.FetchRequest) bool { return req.Version >= 5 }, throttled),
			[]string{"P-02", "P-04", "P-05", "P-06", "P-07", "P-08", "P-09", "P-10", "P-11", "P-13", "P-14", "P-15"},
			Pass,
		},
		{
			"creates no sessions", func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) { resp.SessionID = 0 },
			sessions, Skip,
		},
		{
			"closes sessions", everyNth(11, inSession, func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) { resp.SessionID = 0 }),
			sessions, Pass,
		},
		{"evicts sessions", everyNth(11, inSession, evictSession), sessions, Pass},
		{"evicts every session", everyNth(1, inSession, evictSession), sessions, Inconclusive},
		{"returns one batch", firstBatchOnly, []string{"P-02", "P-04", "P-05", "P-06", "P-07", "P-08", "P-09", "P-10", "P-11", "P-13", "P-14"}, Pass},
		{"reorders abortedTransactions", reorderAbortedTxns, []string{"P-06", "P-07", "P-08", "P-09", "P-10"}, Pass},
		{"filters aborted batches", dropAbortedBatches, []string{"P-02", "P-06", "P-07", "P-08", "P-10"}, Pass},
	} {
		t.Run(test.name, func(t *testing.T) {
			for _, r := range runProxied(t, test.broker.fault(), test.scenarios...).Results {
				require.Equal(t, test.want, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
			}
		})
	}
}

// throttled empties the response and sets a throttle time.
func throttled(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	resp.ThrottleMillis = 3
	if req.SessionEpoch >= 0 {
		resp.Topics = nil
		return
	}
	eachPartition(resp, func(p *kmsg.FetchResponseTopicPartition) {
		p.RecordBatches = nil
		p.AbortedTransactions = nil
	})
}

// evictSession fails the response with FETCH_SESSION_ID_NOT_FOUND.
func evictSession(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	resp.ErrorCode = kerr.FetchSessionIDNotFound.Code
	resp.SessionID = 0
	resp.Topics = nil
}

// reorderAbortedTxns sorts abortedTransactions by descending producer ID, preserving the
// required order within each producer.
func reorderAbortedTxns(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	eachPartition(resp, func(p *kmsg.FetchResponseTopicPartition) {
		slices.SortStableFunc(p.AbortedTransactions, func(a, b kmsg.FetchResponseTopicPartitionAbortedTransaction) int {
			return cmp.Compare(b.ProducerID, a.ProducerID)
		})
	})
}

// firstBatchOnly truncates the response to its first batch and trims abortedTransactions
// to match.
func firstBatchOnly(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	eachPartition(resp, func(p *kmsg.FetchResponseTopicPartition) {
		batches, _, _ := model.Parse(p.RecordBatches)
		if len(batches) == 0 {
			return
		}
		p.RecordBatches = batches[0].Raw
		p.AbortedTransactions = slices.DeleteFunc(p.AbortedTransactions, func(a kmsg.FetchResponseTopicPartitionAbortedTransaction) bool {
			return a.FirstOffset > batches[0].Last
		})
	})
}

// dropAbortedBatches removes aborted batches from the response and clears
// abortedTransactions.
func dropAbortedBatches(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	if req.IsolationLevel != model.ReadCommitted {
		return
	}
	eachPartition(resp, func(p *kmsg.FetchResponseTopicPartition) {
		var list []model.AbortedTxn
		for _, a := range p.AbortedTransactions {
			list = append(list, model.AbortedTxn{ProducerID: a.ProducerID, FirstOffset: a.FirstOffset})
		}
		batches, _, _ := model.Parse(p.RecordBatches)
		delivered, err := model.DeliveredOffsets(list, batches, 0)
		if err != nil || len(list) == 0 {
			return
		}
		p.RecordBatches = nil
		p.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
		for _, b := range batches {
			if b.Control() || slices.Contains(delivered, b.Base) {
				p.RecordBatches = append(p.RecordBatches, b.Raw...)
			}
		}
	})
}

func eachPartition(resp *kmsg.FetchResponse, do func(*kmsg.FetchResponseTopicPartition)) {
	for i := range resp.Topics {
		for k := range resp.Topics[i].Partitions {
			do(&resp.Topics[i].Partitions[k])
		}
	}
}

// fetchPartitionError fails matching Fetch requests with a partition-level error.
func fetchPartitionError(code *kerr.Error, match func(*kmsg.FetchRequest) bool) mutant.Fault {
	return fetchEditor(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
		if match(req) {
			eachPartition(resp, func(p *kmsg.FetchResponseTopicPartition) {
				p.ErrorCode = code.Code
				p.RecordBatches = nil
				p.AbortedTransactions = nil
			})
		}
	}).fault()
}

// fetchTopLevelError fails matching Fetch requests with a top-level error.
func fetchTopLevelError(code int16, match func(*kmsg.FetchRequest) bool) mutant.Fault {
	return fetchEditor(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
		if match(req) {
			resp.ErrorCode = code
			resp.Topics = nil
		}
	}).fault()
}

// listOffsetsError fails ListOffsets requests of the given version.
func listOffsetsError(code *kerr.Error, version int16) mutant.Fault {
	return mutant.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Response: func(c *mutant.Call) {
		if resp := c.Response.(*kmsg.ListOffsetsResponse); resp.Version == version {
			p := &resp.Topics[0].Partitions[0]
			p.ErrorCode = code.Code
			p.Offset = -1
		}
	}}
}

func isFetchV9(req *kmsg.FetchRequest) bool { return req.Version == 9 }

func hasOneByteLimit(req *kmsg.FetchRequest) bool {
	return req.Topics[0].Partitions[0].PartitionMaxBytes == 1 && req.MaxWaitMillis > 1 // end offset probes use a MaxWait of 1 ms
}

func insideFirstBatch(req *kmsg.FetchRequest) bool {
	offset := req.Topics[0].Partitions[0].FetchOffset
	return 0 < offset && offset < 10
}

// firstMatch returns a predicate that accepts only the first matching request.
func firstMatch(match func(*kmsg.FetchRequest) bool) func(*kmsg.FetchRequest) bool {
	seen := false
	return func(req *kmsg.FetchRequest) bool {
		if seen || !match(req) {
			return false
		}
		seen = true
		return true
	}
}

// An error response to a valid request is a failure, unless the error is
// transient or has a legitimate cause such as a missing ACL.
func TestErrorResponsesToValidRequests(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name     string
		fault    mutant.Fault
		id       string
		want     Outcome
		wantText string
	}{
		{"small byte limit", fetchPartitionError(kerr.MessageTooLarge, hasOneByteLimit), "P-13", Fail, "MESSAGE_TOO_LARGE"},
		{"small byte limit during a log scan", fetchPartitionError(kerr.MessageTooLarge, hasOneByteLimit), "P-09", Fail, "MESSAGE_TOO_LARGE"},
		{"Fetch v9 partition error", fetchPartitionError(kerr.UnknownServerError, isFetchV9), "P-06", Fail, "UNKNOWN_SERVER_ERROR"},
		{"Fetch v9 top-level error", fetchTopLevelError(kerr.UnsupportedVersion.Code, isFetchV9), "P-06", Fail, "UNSUPPORTED_VERSION"},
		{"Fetch v9 missing partition", fetchTopLevelError(0, isFetchV9), "P-06", Fail, "a response without the partition"},
		{"ListOffsets v4 error", listOffsetsError(kerr.UnknownServerError, 4), "P-06", Fail, "UNKNOWN_SERVER_ERROR"},
		{"offsets inside a batch", fetchPartitionError(kerr.OffsetOutOfRange, insideFirstBatch), "P-04", Fail, "OFFSET_OUT_OF_RANGE"},
		{"small byte limit rejected once", fetchPartitionError(kerr.MessageTooLarge, firstMatch(hasOneByteLimit)), "P-13", Inconclusive, "MESSAGE_TOO_LARGE"},
		{"Fetch v9 unsupported codec", fetchPartitionError(kerr.UnsupportedCompressionType, isFetchV9), "P-06", Inconclusive, "UNSUPPORTED_COMPRESSION_TYPE"},
		{"Fetch v9 missing ACL", fetchPartitionError(kerr.TopicAuthorizationFailed, isFetchV9), "P-06", Skip, ReasonNotAuthorized},
		{"Fetch v9 retriable error", fetchPartitionError(kerr.NotLeaderForPartition, firstMatch(isFetchV9)), "P-06", Pass, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			r := runProxied(t, test.fault, test.id).Results[0]
			require.Equal(t, test.want, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
			if test.want == Fail {
				require.Contains(t, r.Findings[0].Observed, test.wantText)
			} else {
				require.Contains(t, r.Reason, test.wantText)
			}
		})
	}
}

// A broker may return one batch per response and list only the aborted
// transactions that start at or before it.
func TestSingleBatchResponsesPass(t *testing.T) {
	t.Parallel()
	d := mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *mutant.Call) {
		p := &c.Response.(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if batches, _, _ := model.Parse(p.RecordBatches); len(batches) > 0 {
			p.RecordBatches = batches[0].Raw
			end := batches[0].Last + 1
			p.AbortedTransactions = slices.DeleteFunc(p.AbortedTransactions, func(a kmsg.FetchResponseTopicPartitionAbortedTransaction) bool {
				return a.FirstOffset >= end
			})
		}
	}}
	for _, id := range []string{"A-01", "A-02", "L-01", "L-02"} {
		r, _ := runWithFault(t, d, nil, id)
		require.Equal(t, Pass, r.Outcome, "%s: %s\n%s", id, r.Reason, formatFindings(r))
	}
}
