//go:build !synctests

package statemachine

// smDurableLocks reports whether a synctest clock advances while a goroutine waits
// for one of kgo's mutexes. It does so only with kgo's synctests build tag.
const smDurableLocks = false
