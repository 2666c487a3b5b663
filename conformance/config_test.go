package conformance

import (
	"context"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestOptionsAndScenariosHaveEveryField(t *testing.T) {
	options := Config{
		Options: []kgo.Opt{}, Clients: []Client{&fakeConsumer{}}, Seed: 1, MaxTime: 1, TopicConfig: map[string]string{},
		Keep: true, AllowAdmin: true, ReuseTopics: true, assertionsOnly: true, failFast: true,
		Hook: func(context.Context, string, int32) error { return nil },
	}.withDefaults().harnessOptions()
	for _, v := range []reflect.Value{reflect.ValueOf(options), reflect.ValueOf(*Find("C-01"))} {
		for field, value := range v.Fields() {
			require.False(t, value.IsZero(), "%s.%s is not set", v.Type(), field.Name)
		}
	}
}
