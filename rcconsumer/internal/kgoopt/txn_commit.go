package kgoopt

import (
	"context"
	"errors"
	"reflect"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// PreTxnCommitFn is the argument of kgo.PreTxnCommitFnContext.
type PreTxnCommitFn = func(*kmsg.TxnOffsetCommitRequest) error

// PreTxnCommitKey returns the private context key of kgo.PreTxnCommitFnContext.
// With a key of our own, an application's call of kgo's function would compile and
// be ignored.
func PreTxnCommitKey() (*string, error) {
	if key := keyOf(kgo.PreTxnCommitFnContext(context.Background(), nil)); key != nil {
		return key, nil
	}
	return nil, errors.New("cannot read kgo.PreTxnCommitFnContext with these versions of Go and franz-go")
}

// PreCommitFn is the argument of kgo.PreCommitFnContext.
type PreCommitFn = func(*kmsg.OffsetCommitRequest) error

var preCommitKey = keyOf(kgo.PreCommitFnContext(context.Background(), nil))

// PreCommitFnOf returns the function that kgo.PreCommitFnContext has added to ctx, or nil. ctx may be nil.
func PreCommitFnOf(ctx context.Context) (fn PreCommitFn) {
	if ctx != nil {
		fn, _ = ctx.Value(preCommitKey).(PreCommitFn)
	}
	return fn
}

// keyOf returns the key of a context with one value, or nil.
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
