package kgoopt

import (
	"context"
	"reflect"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// PreCommitFn is the argument of kgo.PreCommitFnContext.
type PreCommitFn = func(*kmsg.OffsetCommitRequest) error

// PreTxnCommitFn is the argument of kgo.PreTxnCommitFnContext.
type PreTxnCommitFn = func(*kmsg.TxnOffsetCommitRequest) error

// These are kgo's private context keys. With keys of our own, an application's call of kgo's functions
// would compile and be ignored.
var (
	preCommitKey    = keyOf(kgo.PreCommitFnContext(context.Background(), keepRequest[kmsg.OffsetCommitRequest]))
	preTxnCommitKey = keyOf(kgo.PreTxnCommitFnContext(context.Background(), keepRequest[kmsg.TxnOffsetCommitRequest]))
)

// keepRequest is a pre-commit function that changes nothing.
func keepRequest[R kmsg.OffsetCommitRequest | kmsg.TxnOffsetCommitRequest](*R) error { return nil }

// PreCommitFnOf returns the function that kgo.PreCommitFnContext has added to ctx, or nil. ctx may be nil.
func PreCommitFnOf(ctx context.Context) (fn PreCommitFn) {
	if ctx != nil {
		fn, _ = ctx.Value(preCommitKey).(PreCommitFn)
	}
	return fn
}

// PreTxnCommitFnOf returns the function that kgo.PreTxnCommitFnContext has added to ctx, or nil.
func PreTxnCommitFnOf(ctx context.Context) PreTxnCommitFn {
	fn, _ := ctx.Value(preTxnCommitKey).(PreTxnCommitFn)
	return fn
}

// keyOf returns the key of a context with one value, or nil. No API lists a context's keys, so it reads private fields of Go's type.
func keyOf(probe context.Context) *string {
	fields := reflect.Indirect(reflect.ValueOf(probe))
	for i := 0; fields.Kind() == reflect.Struct && i < fields.NumField(); i++ {
		if f := fields.Field(i); f.Kind() == reflect.Interface && !f.IsNil() && f.Elem().Type() == reflect.TypeFor[*string]() {
			if key := (*string)(f.Elem().UnsafePointer()); probe.Value(key) != nil {
				return key
			}
		}
	}
	return nil
}
