package keystore

import (
	"bytes"
	"crypto/sha1"
	"crypto/subtle"
	"encoding/asn1"
	"encoding/binary"
	"slices"
	"unicode/utf16"
)

// The JKS format is decoded here, because keystore-go takes only Latin-1 passwords.

// JKSEntry is a trusted certificate, or an encrypted key with its chain.
type JKSEntry struct {
	Alias        []byte
	Key          []byte // nil for a trusted certificate
	Certificates [][]byte
}

// jksReader reads big-endian fields. After the data has ended, it returns zeros.
type jksReader struct {
	rest  []byte
	short bool
}

func (r *jksReader) take(n uint64) (field []byte) {
	r.short = r.short || n > uint64(len(r.rest))
	if !r.short {
		field = r.rest[:n]
		r.rest = r.rest[n:]
	}
	return field
}

func (r *jksReader) number(size uint64) (n uint64) {
	for _, b := range r.take(size) {
		n = n<<8 | uint64(b)
	}
	return n
}

// sized reads a field whose length precedes it in size bytes.
func (r *jksReader) sized(size uint64) []byte { return r.take(r.number(size)) }

// ParseJKS returns a store's entries in the order of their aliases, and its digest
// with the bytes that it covers. The digest is nil if the store is malformed.
func ParseJKS(data []byte) (entries []JKSEntry, signed, digest []byte) {
	const keyTag, certificateTag = 1, 2
	r := jksReader{rest: data}
	r.take(4) // the magic number
	version := r.number(4)
	for range r.number(4) {
		tag := r.number(4)
		knownTag := tag == keyTag || tag == certificateTag
		knownVersion := version == 1 || version == 2
		if !knownTag || !knownVersion {
			return nil, nil, nil
		}
		entry := JKSEntry{Alias: r.sized(2)}
		chainLength := uint64(1)
		r.take(8) // the creation time
		if tag == keyTag {
			entry.Key = r.sized(4)
			chainLength = r.number(4)
		}
		for ; chainLength > 0 && !r.short; chainLength-- {
			if version == 2 {
				r.sized(2) // the certificate's type
			}
			entry.Certificates = append(entry.Certificates, r.sized(4))
		}
		entries = append(entries, entry)
	}
	slices.SortStableFunc(entries, func(a, b JKSEntry) int { return bytes.Compare(a.Alias, b.Alias) })
	signed = data[:len(data)-len(r.rest)]
	return entries, signed, r.take(sha1.Size)
}

// jksDigest hashes a password, as Java's UTF-16 chars, followed by data.
func jksDigest(password string, data ...[]byte) []byte {
	var chars []byte
	for _, unit := range utf16.Encode([]rune(password)) {
		chars = binary.BigEndian.AppendUint16(chars, unit)
	}
	sum := sha1.Sum(append(chars, slices.Concat(data...)...))
	return sum[:]
}

// VerifyJKS checks the digest from [ParseJKS] with the store's password.
func VerifyJKS(signed, digest []byte, password string) bool {
	return bytes.Equal(digest, jksDigest(password, []byte("Mighty Aphrodite"), signed)) // a constant of the format
}

// DecryptJKSKey returns a key in PKCS#8. Its encrypted form is a salt, the key XORed
// with a chain of digests that starts at the salt, and the key's digest.
func DecryptJKSKey(encrypted []byte, password string) ([]byte, bool) {
	var info encryptedKey
	if _, err := asn1.Unmarshal(encrypted, &info); err != nil || len(info.Data) < 2*sha1.Size {
		return nil, false
	}
	end := len(info.Data) - sha1.Size
	pad := info.Data[:sha1.Size]
	key := bytes.Clone(info.Data[sha1.Size:end])
	for block := range slices.Chunk(key, sha1.Size) {
		pad = jksDigest(password, pad)
		subtle.XORBytes(block, block, pad)
	}
	return key, bytes.Equal(info.Data[end:], jksDigest(password, key))
}
