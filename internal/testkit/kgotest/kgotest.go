// Package kgotest tells a test whether it was built with the tested version of franz-go.
//
// Many tests run kgo as a control, or pin what it exports. Another version may rightly give other results,
// and those failures would hide one of ours. So such a check needs [IsTested]. A check of this
// project's own behaviour, or of something in kgo that it relies on, must run with every version.
package kgotest

import (
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
)

// IsTested reports whether this build has the franz-go whose results the tests pin.
func IsTested() bool {
	// A test binary's build information lists no dependencies, but the path of a source file has its module's version.
	pc := reflect.ValueOf(kgo.NewClient).Pointer()
	file, _ := runtime.FuncForPC(pc).FileLine(pc)
	return strings.Contains(file, "/franz-go@"+kgovalue.TestedVersion+"/")
}

// SkipUnlessTested skips a test or subtest that checks only kgo's results, or only that ours equal them.
func SkipUnlessTested(t testing.TB) {
	t.Helper()
	if !IsTested() {
		t.Skip("it pins the results of franz-go " + kgovalue.TestedVersion)
	}
}

// SkipControl is [SkipUnlessTested] for the subtest of a table of clients whose client is "kgo".
func SkipControl(t testing.TB, client string) {
	t.Helper()
	if client == "kgo" {
		SkipUnlessTested(t)
	}
}
