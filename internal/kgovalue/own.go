package kgovalue

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Own returns the value of an option that rcconsumer defines, such as rcconsumer.WithSlog. It takes the option's function, so
// that a rename fails the build. It panics if the consumer does not report the value, which any test of the caller shows.
func Own[T any, O kgo.Opt](source Source, option func(T) O) T {
	return mustBe[T](source.OptValue(option))
}

// OwnFlag is like Own for an option without an argument, and reports whether that is set.
func OwnFlag(source Source, option func() kgo.Opt) bool { return mustBe[bool](source.OptValue(option)) }

func mustBe[T any](value any) T {
	typed, ok := value.(T)
	if !ok {
		panic(fmt.Sprintf("kgovalue: rcconsumer reports a %T for an option that takes a %T", value, typed))
	}
	return typed
}

// ReadsUncommitted reports whether kgo.FetchIsolationLevel is read_uncommitted.
func ReadsUncommitted(source Source) bool { return FetchIsolationLevel.Of(source) == 0 }
