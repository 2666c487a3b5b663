package pass

import "hash/maphash"

// maxCachedKey is the length of the longest header key that is cached.
const maxCachedKey = 128

var keySeed = maphash.MakeSeed()

// headerKeys is a bounded cache that avoids allocating a string per header key.
type headerKeys struct {
	byIndex [16]string // consecutive records usually have the same keys in the same order
	byHash  [256]string
}

// intern returns the key of a record's i-th header as a string.
func (c *headerKeys) intern(i int, key []byte) string {
	recent := &c.byIndex[uint(i)%uint(len(c.byIndex))]
	if *recent == string(key) {
		return *recent
	}
	if len(key) > maxCachedKey {
		return string(key)
	}
	slot := &c.byHash[maphash.Bytes(keySeed, key)%uint64(len(c.byHash))]
	if *slot != string(key) {
		*slot = string(key)
	}
	*recent = *slot
	return *slot
}
