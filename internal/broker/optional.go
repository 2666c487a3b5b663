package broker

import "github.com/twmb/franz-go/pkg/kgo"

// SplitHook is a hook that tells optional connections, such as those of read-ahead, from the ones
// that a consumer needs. kgo's hooks have no argument for that.
type SplitHook interface {
	// ForOptionalConnections returns the hook that gets the events of optional connections instead.
	ForOptionalConnections() kgo.Hook
}

// OptionalHook returns the hook that an optional connection calls for h.
func OptionalHook(h kgo.Hook) kgo.Hook {
	if split, ok := h.(SplitHook); ok {
		return split.ForOptionalConnections()
	}
	return h
}
