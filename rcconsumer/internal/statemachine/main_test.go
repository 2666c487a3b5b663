// Package statemachine checks random sequences of a consumer's calls and faults against a model. It has only tests.
package statemachine

import (
	"io"
	"log"
	"testing"

	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard) // many cases cause loss events, whose lines would bury a failure
	rctest.Main(m)
}
