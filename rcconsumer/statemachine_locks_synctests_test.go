//go:build synctests

package rcconsumer_test

// smDurableLocks is true, because the synctests tag builds kgo's mutexes on channels.
const smDurableLocks = true
