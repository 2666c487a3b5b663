// Package kgoopt reads and adapts the values of kgo's opaque options.
package kgoopt

import (
	"context"
	"errors"
	"reflect"
	"runtime"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// probe reads option values from a client that never starts: its first hook
// runs after validation and before any goroutine, reads, and ends the
// construction with a panic of a private type.
type probe struct{ read func(*kgo.Client) }

type probeDone struct{}

func (p probe) OnNewClient(cl *kgo.Client) {
	p.read(cl)
	panic(probeDone{})
}

// Inspect validates opts and calls read with a client that has them applied but
// never starts. The client's first hook is internal to this function.
func Inspect(read func(*kgo.Client), opts ...kgo.Opt) (err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel() // the probe's client leaves a child on its parent context
	opts = slices.Concat([]kgo.Opt{kgo.WithHooks(probe{read})}, opts, []kgo.Opt{kgo.WithContext(ctx)})
	defer func() {
		switch r := recover().(type) {
		case nil, probeDone:
		default:
			panic(r)
		}
	}()
	cl, err := kgo.NewClient(opts...)
	if err == nil {
		cl.Close()
		err = errors.New("kgo did not call the hook that reads its options")
	}
	return err
}

// Value is the value of one of kgo's options; the zero value if it is unset.
func Value[T any](cl *kgo.Client, opt any) T {
	v, _ := cl.OptValue(opt).(T)
	return v
}

// Name is the name of an option's function, which is how kgo tells them
// apart too.
func Name(opt any) string {
	if name, ok := opt.(string); ok {
		return name
	}
	v := reflect.ValueOf(opt)
	if v.Kind() != reflect.Func || v.IsNil() {
		return ""
	}
	name := runtime.FuncForPC(v.Pointer()).Name()
	return name[strings.LastIndexByte(name, '.')+1:]
}
