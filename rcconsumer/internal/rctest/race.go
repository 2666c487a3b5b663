//go:build race

package rctest

// RaceDetector is set if the tests are built with it.
const RaceDetector = true
