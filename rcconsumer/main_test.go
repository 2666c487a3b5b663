package rcconsumer_test

import (
	"io"
	"log"
	"testing"

	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard) // many tests cause loss events, whose lines would bury a failure
	rctest.Main(m)
}
