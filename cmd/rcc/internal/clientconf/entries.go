package clientconf

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"slices"
	"strings"
)

// store is the content of a trust store or key store in any format. Stores are
// shared with other programs, so an entry that Go cannot use is skipped.
type store struct {
	certificates []*x509.Certificate
	keys         []storedKey
	skipped      []skippedEntry
}

// storedKey is a private key in a store.
type storedKey struct {
	entry string // see [entryName]
	key   crypto.PrivateKey
	chain []*x509.Certificate // nil if the format does not tie certificates to the key
}

// skippedEntry is an entry of a store that cannot be used.
type skippedEntry struct {
	entry   string // see [entryName]
	kind    entryKind
	subject []byte // the encoded subject of a certificate; nil if it is unreadable
	reason  string
}

type entryKind int

const (
	entryOther entryKind = iota
	entryCertificate
	entryKey
)

func (e skippedEntry) String() string {
	var subject pkix.RDNSequence
	if _, err := asn1.Unmarshal(e.subject, &subject); err == nil {
		return fmt.Sprintf("%s (%.200q): %s", e.entry, subject.String(), e.reason)
	}
	return e.entry + ": " + e.reason
}

// issued reports whether c names the entry as its issuer.
func (e skippedEntry) issued(c *x509.Certificate) bool { return bytes.Equal(c.RawIssuer, e.subject) }

// entryName names an entry of a file by its alias, or else by its index.
func entryName(path, alias string, index int) string {
	if alias == "" {
		return fmt.Sprintf("entry %d of %s", index+1, path)
	}
	return fmt.Sprintf("entry %.100q of %s", alias, path)
}

// entries counts the keys and certificates, usable or not.
func (s *store) entries() int {
	n := len(s.certificates) + len(s.keys) + len(s.skipped)
	for _, k := range s.keys {
		n += len(k.chain)
	}
	return n
}

// addCertificate adds a certificate, or skips it if crypto/x509 rejects it.
func (s *store) addCertificate(entry string, der []byte) {
	c, err := x509.ParseCertificate(der)
	if err != nil {
		s.skipCertificate(entry, der, fmt.Sprintf("%.200s", strings.TrimPrefix(err.Error(), "x509: ")))
		return
	}
	s.certificates = append(s.certificates, c)
}

// addKey adds a PKCS#8 key, or skips it if crypto/x509 rejects it.
func (s *store) addKey(entry string, der []byte, chain []*x509.Certificate) {
	key, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		s.skip(entryKey, entry, "the key is corrupt or has an unsupported type")
		return
	}
	s.keys = append(s.keys, storedKey{entry: entry, key: key, chain: chain})
}

func (s *store) skipCertificate(entry string, der []byte, reason string) {
	s.skipped = append(s.skipped, skippedEntry{entry: entry, kind: entryCertificate, subject: rawSubject(der), reason: reason})
}

func (s *store) skip(kind entryKind, entry, reason string) {
	s.skipped = append(s.skipped, skippedEntry{entry: entry, kind: kind, reason: reason})
}

// explainEmpty returns the error text for a store without a usable item: the first
// skipped entry, or the fallback if there is none.
func (s *store) explainEmpty(item, fallback string) string {
	if len(s.skipped) == 0 {
		return fallback
	}
	return fmt.Sprintf("no usable %s: skipped %s", item, s.skipped[0])
}

// rawSubject returns the encoded subject of a certificate that crypto/x509 may
// reject, or nil.
func rawSubject(der []byte) []byte {
	var certificate struct {
		Signed struct {
			Version                                      int `asn1:"optional,explicit,tag:0"`
			Serial, Algorithm, Issuer, Validity, Subject asn1.RawValue
		}
	}
	if _, err := asn1.Unmarshal(der, &certificate); err != nil {
		return nil
	}
	return certificate.Signed.Subject.FullBytes
}

// maxSkipWarnings is the number of skipped entries of a store that warnings name.
const maxSkipWarnings = 5

// warnSkipped warns about skipped entries, once if a file serves as both stores.
func (l *loader) warnSkipped(skipped []skippedEntry) {
	warn := func(text string) {
		if !slices.Contains(l.config.Warnings, text) {
			l.config.warn("%s", text)
		}
	}
	for i, e := range skipped {
		if i == maxSkipWarnings {
			warn(fmt.Sprintf("skipped more unusable entries, %d in all", len(skipped)))
			return
		}
		warn("skipped " + e.String())
	}
}
