package keystore

import (
	"crypto/hmac"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"hash"
)

// The PKCS#12 format (RFC 7292) is decoded here, because go-pkcs12 rejects a whole
// store for one entry that it cannot parse, and for a second key.

// Object identifiers of content types, bags and attributes.
const (
	oidData          = "1.2.840.113549.1.7.1"
	oidEncryptedData = "1.2.840.113549.1.7.6"

	oidKeyBag          = "1.2.840.113549.1.12.10.1.1"
	oidShroudedKeyBag  = "1.2.840.113549.1.12.10.1.2"
	oidCertificateBag  = "1.2.840.113549.1.12.10.1.3"
	oidSecretBag       = "1.2.840.113549.1.12.10.1.5"
	oidX509Certificate = "1.2.840.113549.1.9.22.1"

	oidFriendlyName = "1.2.840.113549.1.9.20"
	oidJavaTrusted  = "2.16.840.1.113894.746875.1.1"

	oidPBMAC1 = "1.2.840.113549.1.5.14"
)

var macHashes = map[string]func() hash.Hash{
	"1.3.14.3.2.26":          sha1.New,
	"2.16.840.1.101.3.4.2.1": sha256.New,
	"2.16.840.1.101.3.4.2.2": sha512.New384,
	"2.16.840.1.101.3.4.2.3": sha512.New,
	"2.16.840.1.101.3.4.2.4": sha256.New224,
}

var (
	errUnsupportedMAC     = errors.New("unsupported MAC")
	errUnsupportedContent = errors.New("only password-protected contents are supported")
)

// typedValue is a value whose type an object identifier gives.
type typedValue struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue `asn1:"tag:0,explicit"`
}

// pkcs12MAC protects the contents of a store. It is zero if the store has none.
type pkcs12MAC struct {
	Digest struct {
		Algorithm pkix.AlgorithmIdentifier
		Sum       []byte
	}
	Salt       []byte
	Iterations int `asn1:"optional,default:1"`
}

// Bag is one certificate, key or other item of a store.
type Bag struct {
	Type       asn1.ObjectIdentifier
	Value      asn1.RawValue `asn1:"tag:0,explicit"`
	Attributes []struct {
		Type   asn1.ObjectIdentifier
		Values asn1.RawValue `asn1:"set"`
	} `asn1:"set,optional"`
}

// attribute returns the encoded values of an attribute, or nil if the bag lacks it.
func (b Bag) attribute(oid string) []byte {
	for _, a := range b.Attributes {
		if a.Type.String() == oid {
			return a.Values.Bytes
		}
	}
	return nil
}

// Alias returns the bag's name, or "" if it has none.
func (b Bag) Alias() (name string) {
	if !decodeAll(b.attribute(oidFriendlyName), &name) {
		return ""
	}
	return name
}

// IsKey reports whether the bag holds a private key.
func (b Bag) IsKey() bool {
	return b.Type.String() == oidKeyBag || b.Type.String() == oidShroudedKeyBag
}

// IsSecret reports whether the bag holds a symmetric key.
func (b Bag) IsSecret() bool { return b.Type.String() == oidSecretBag }

// IsTrusted reports whether the bag has Java's mark of a trusted certificate.
func (b Bag) IsTrusted() bool { return b.attribute(oidJavaTrusted) != nil }

// Certificate returns the X.509 certificate in the bag, if it has one.
func (b Bag) Certificate() (der []byte, ok bool) {
	var c typedValue
	ok = b.Type.String() == oidCertificateBag && decodeAll(b.Value.Bytes, &c) &&
		c.Type.String() == oidX509Certificate && decodeAll(c.Value.Bytes, &der)
	return der, ok
}

// Key returns the PKCS#8 key in a key bag.
func (b Bag) Key(d *Decrypter) ([]byte, error) {
	if b.Type.String() == oidKeyBag {
		return b.Value.Bytes, nil
	}
	var key encryptedKey
	if !decodeAll(b.Value.Bytes, &key) {
		return nil, ErrCorrupt
	}
	plain, err := d.decrypt(key.Algorithm, key.Data)
	if err == nil && !decodeAll(plain, new(asn1.RawValue)) {
		return nil, ErrWrongPassword
	}
	return plain, err
}

// ParsePKCS12 verifies a store's MAC and returns its bags. Keys stay encrypted.
func ParsePKCS12(data []byte, d *Decrypter) ([]Bag, error) {
	var pfx struct {
		Version int
		Content typedValue
		MAC     asn1.RawValue `asn1:"optional"` // raw, or a corrupt one would pass for none
	}
	if !decodeAll(data, &pfx) || pfx.Version != 3 {
		return nil, ErrCorrupt
	}
	var mac pkcs12MAC
	if len(pfx.MAC.FullBytes) > 0 && !decodeAll(pfx.MAC.FullBytes, &mac) {
		return nil, ErrCorrupt
	}
	if pfx.Content.Type.String() != oidData {
		return nil, errUnsupportedContent
	}
	var content []byte
	var safes []typedValue
	if !decodeAll(pfx.Content.Value.Bytes, &content) || !decodeAll(content, &safes) {
		return nil, ErrCorrupt
	}
	err := mac.verify(content, d)
	if errors.Is(err, ErrWrongPassword) && d.password == "" {
		d.wide = nil // some writers omit the terminator of an empty password
		err = mac.verify(content, d)
	}
	if err != nil {
		return nil, err
	}
	var all []Bag
	for _, safe := range safes {
		bags, err := parseSafe(safe, d)
		if err != nil {
			return nil, err
		}
		all = append(all, bags...)
	}
	return all, nil
}

// parseSafe returns the bags in one part of a store, which may be encrypted.
func parseSafe(safe typedValue, d *Decrypter) (bags []Bag, err error) {
	switch safe.Type.String() {
	case oidData:
		var plain []byte
		if !decodeAll(safe.Value.Bytes, &plain) || !decodeAll(plain, &bags) {
			return nil, ErrCorrupt
		}
		return bags, nil
	case oidEncryptedData:
		var encrypted struct {
			Version int
			Content struct {
				Type      asn1.ObjectIdentifier
				Algorithm pkix.AlgorithmIdentifier
				Data      []byte `asn1:"tag:0,optional"`
			}
		}
		if !decodeAll(safe.Value.Bytes, &encrypted) {
			return nil, ErrCorrupt
		}
		plain, err := d.decrypt(encrypted.Content.Algorithm, encrypted.Content.Data)
		if err == nil && !decodeAll(plain, &bags) {
			return nil, ErrWrongPassword
		}
		return bags, err
	}
	return nil, errUnsupportedContent
}

// verify checks the contents of a store. As in Java, a store needs no MAC.
func (m pkcs12MAC) verify(content []byte, d *Decrypter) error {
	if m.Digest.Algorithm.Algorithm == nil {
		return nil
	}
	mac, err := m.newHMAC(d)
	if err != nil {
		return err
	}
	mac.Write(content)
	if !hmac.Equal(mac.Sum(nil), m.Digest.Sum) {
		return ErrWrongPassword
	}
	return nil
}

func (m pkcs12MAC) newHMAC(d *Decrypter) (hash.Hash, error) {
	algorithm := m.Digest.Algorithm
	if newHash, ok := macHashes[algorithm.Algorithm.String()]; ok {
		if err := d.spend(m.Iterations); err != nil {
			return nil, err
		}
		kdf := derivation{Salt: m.Salt, Iterations: m.Iterations}
		return hmac.New(newHash, d.pkcs12Derive(newHash, kdf, purposeMAC, newHash().Size())), nil
	}
	kdf, scheme, ok := parsePBES2(algorithm.Parameters.FullBytes)
	newHash, known := hmacHashes[scheme.Algorithm.String()]
	// A short key would make the MAC easy to forge (RFC 9579).
	if algorithm.Algorithm.String() != oidPBMAC1 || !ok || !known || kdf.KeyLength < sha1.Size || kdf.KeyLength > sha512.Size {
		return nil, errUnsupportedMAC
	}
	key, err := d.pbkdf2(kdf, kdf.KeyLength)
	if err != nil {
		return nil, err
	}
	return hmac.New(newHash, key), nil
}
