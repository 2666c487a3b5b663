package partition

import (
	"fmt"
	"runtime/debug"
)

// exitOnPanic ends the process if the application's code panics inside a poll: a hook, a decompressor or a pool. It must
// be deferred.
//
// The poll may have taken records that the application will never get. If the panic unwound its goroutine, a deferred
// commit could pass those records, and a deferred Close would wait for the poll forever. kgo decodes and buffers records
// on its own goroutines, so a panic there ends the process too.
func exitOnPanic() {
	if v := recover(); v != nil {
		text := fmt.Sprintf("%v\n\ninside a poll of rcconsumer:\n%s", v, debug.Stack())
		go func() { panic(text) }()
		select {}
	}
}
