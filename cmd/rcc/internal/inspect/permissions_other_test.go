//go:build !linux

package inspect

import (
	"os"
	"testing"
)

// obeyPermissions skips the test if file modes do not apply.
func obeyPermissions(t *testing.T) {
	if os.Geteuid() <= 0 {
		t.Skip("file modes do not apply to root or on Windows")
	}
}
