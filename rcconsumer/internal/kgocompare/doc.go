// Package kgocompare has only tests. They run random programs through kgo and through the
// consumer, on virtual time, and fail on each difference that compare_test.go does not list.
//
// For a longer run:
//
//	TEST_SEED=$(date +%s) go test -tags synctests ./rcconsumer/internal/kgocompare -programs 2000 -timeout 0
package kgocompare
