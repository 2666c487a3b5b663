//go:build !race

package bubble

// RaceDetector is set if the tests are built with it.
const RaceDetector = false
