package fetchtest

import (
	"testing"

	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestMain(m *testing.M) { rctest.QuietMain(m) }
