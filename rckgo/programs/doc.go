// Package programs tests that rckgo is a drop-in replacement for kgo.
//
// Each subdirectory holds a program written for kgo. The tests run every program
// twice, unchanged and with its kgo import replaced by rckgo, and check that
// both variants process the same records.
//
// The package is a separate module so that the programs' dependencies do not
// become dependencies of the library.
package programs
