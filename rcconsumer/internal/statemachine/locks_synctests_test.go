//go:build synctests

package statemachine

// smDurableLocks is true, because the synctests tag builds kgo's mutexes on channels.
const smDurableLocks = true
