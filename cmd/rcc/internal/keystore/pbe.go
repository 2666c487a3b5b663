// Package keystore decodes and decrypts JKS and PKCS#12 stores and PKCS#8 keys. It
// holds all the cryptography that rcc implements itself, and it only reads.
package keystore

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/des"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"math/big"
	"slices"
	"unicode/utf16"
)

// This file implements the password-based encryption that OpenSSL and Java write:
// PBES2 with PBKDF2 (RFC 8018), and the older schemes of PKCS#12 (RFC 7292).

// The reasons why a key or store does not open.
var (
	ErrWrongPassword     = errors.New("wrong password")
	ErrCorrupt           = errors.New("corrupt data")
	errUnsupportedScheme = errors.New("unsupported encryption scheme")
	errIterations        = fmt.Errorf("the iteration count is out of range; the limit is %d in all", maxIterations)
)

// maxIterations limits the key derivations for one key or store to seconds. It
// allows four of them at the highest count that Java accepts.
const maxIterations = 20_000_000

const (
	oidPBES2  = "1.2.840.113549.1.5.13"
	oidPBKDF2 = "1.2.840.113549.1.5.12"
)

// hmacHashes maps the object identifier of an HMAC to its hash.
var hmacHashes = map[string]func() hash.Hash{
	"":                    sha1.New, // the default
	"1.2.840.113549.2.7":  sha1.New,
	"1.2.840.113549.2.8":  sha256.New224,
	"1.2.840.113549.2.9":  sha256.New,
	"1.2.840.113549.2.10": sha512.New384,
	"1.2.840.113549.2.11": sha512.New,
}

// cbcCipher is a block cipher in CBC mode.
type cbcCipher struct {
	keySize int
	block   func(key []byte) (cipher.Block, error)
}

var pbes2Ciphers = map[string]cbcCipher{
	"2.16.840.1.101.3.4.1.2":  {16, aes.NewCipher},
	"2.16.840.1.101.3.4.1.22": {24, aes.NewCipher},
	"2.16.840.1.101.3.4.1.42": {32, aes.NewCipher},
	"1.2.840.113549.3.7":      {24, des.NewTripleDESCipher},
}

// pkcs12Ciphers all have 8-byte blocks, and derive their keys with SHA-1.
var pkcs12Ciphers = map[string]cbcCipher{
	"1.2.840.113549.1.12.1.3": {24, des.NewTripleDESCipher},
	"1.2.840.113549.1.12.1.5": {16, newRC2},
	"1.2.840.113549.1.12.1.6": {5, newRC2},
}

// pbes2Parameters are the parameters of PBES2 and of PBMAC1.
type pbes2Parameters struct {
	Derivation, Scheme pkix.AlgorithmIdentifier
}

// derivation holds the parameters of PBKDF2. A PKCS#12 scheme has only the first two.
type derivation struct {
	Salt       []byte
	Iterations int
	KeyLength  int                      `asn1:"optional"`
	PRF        pkix.AlgorithmIdentifier `asn1:"optional"`
}

// parsePBES2 parses the parameters of PBES2 or PBMAC1. It reports false unless
// they use PBKDF2 with a known hash.
func parsePBES2(der []byte) (kdf derivation, scheme pkix.AlgorithmIdentifier, ok bool) {
	var p pbes2Parameters
	ok = decodeAll(der, &p) && p.Derivation.Algorithm.String() == oidPBKDF2 && decodeAll(p.Derivation.Parameters.FullBytes, &kdf)
	return kdf, p.Scheme, ok && hmacHashes[kdf.PRF.Algorithm.String()] != nil
}

// Decrypter derives keys from one password.
type Decrypter struct {
	password string
	wide     []byte // the password for the PKCS#12 schemes: UTF-16 with a terminator, or empty
	budget   int    // the iterations that remain; never negative
}

// NewDecrypter returns a Decrypter for one key or store, whose iterations it limits.
func NewDecrypter(password string) *Decrypter {
	d := &Decrypter{password: password, budget: maxIterations}
	for _, unit := range utf16.Encode([]rune(password + "\x00")) {
		d.wide = binary.BigEndian.AppendUint16(d.wide, unit)
	}
	return d
}

// encryptedKey is a PKCS#8 EncryptedPrivateKeyInfo (RFC 5958).
type encryptedKey struct {
	Algorithm pkix.AlgorithmIdentifier
	Data      []byte
}

// DecryptKey decrypts a PKCS#8 key. A wrong password can yield valid padding, so
// success does not guarantee that the result parses.
func DecryptKey(der []byte, password string) ([]byte, error) {
	var key encryptedKey
	if !decodeAll(der, &key) {
		return nil, errUnsupportedScheme
	}
	return NewDecrypter(password).decrypt(key.Algorithm, key.Data)
}

// spend takes iterations from the budget.
func (d *Decrypter) spend(iterations int) error {
	if iterations < 1 || iterations > d.budget {
		return errIterations
	}
	d.budget -= iterations
	return nil
}

// decrypt returns the plaintext of data. A wrong password can yield valid padding,
// so success does not guarantee that the result parses.
func (d *Decrypter) decrypt(algorithm pkix.AlgorithmIdentifier, data []byte) ([]byte, error) {
	block, iv, err := d.cipher(algorithm)
	if err != nil {
		return nil, err
	}
	if len(iv) != block.BlockSize() || len(data) == 0 || len(data)%block.BlockSize() != 0 {
		return nil, ErrCorrupt
	}
	plain := make([]byte, len(data))
	cipher.NewCBCDecrypter(block, iv).CryptBlocks(plain, data)
	pad := int(plain[len(plain)-1])
	if pad == 0 || pad > block.BlockSize() {
		return nil, ErrWrongPassword
	}
	return plain[:len(plain)-pad], nil
}

// cipher returns the keyed cipher and the IV of an encryption scheme.
func (d *Decrypter) cipher(algorithm pkix.AlgorithmIdentifier) (block cipher.Block, iv []byte, err error) {
	if c, ok := pkcs12Ciphers[algorithm.Algorithm.String()]; ok {
		var kdf derivation
		if !decodeAll(algorithm.Parameters.FullBytes, &kdf) {
			return nil, nil, ErrCorrupt
		}
		if err := d.spend(kdf.Iterations); err != nil {
			return nil, nil, err
		}
		block, err = c.block(d.pkcs12Derive(sha1.New, kdf, purposeKey, c.keySize))
		return block, d.pkcs12Derive(sha1.New, kdf, purposeIV, des.BlockSize), err
	}
	kdf, scheme, ok := parsePBES2(algorithm.Parameters.FullBytes)
	c, known := pbes2Ciphers[scheme.Algorithm.String()]
	if algorithm.Algorithm.String() != oidPBES2 || !ok || !known || !decodeAll(scheme.Parameters.FullBytes, &iv) {
		return nil, nil, errUnsupportedScheme
	}
	key, err := d.pbkdf2(kdf, c.keySize)
	if err != nil {
		return nil, nil, err
	}
	block, err = c.block(key)
	return block, iv, err
}

// pbkdf2 derives size bytes with parameters from [parsePBES2].
func (d *Decrypter) pbkdf2(kdf derivation, size int) ([]byte, error) {
	if err := d.spend(kdf.Iterations); err != nil {
		return nil, err
	}
	return pbkdf2.Key(hmacHashes[kdf.PRF.Algorithm.String()], d.password, kdf.Salt, kdf.Iterations, size)
}

// The purposes of a PKCS#12 key derivation.
const (
	purposeKey = 1
	purposeIV  = 2
	purposeMAC = 3
)

// pkcs12Derive derives size bytes as in RFC 7292, appendix B.2. The caller spends
// the iterations.
func (d *Decrypter) pkcs12Derive(newHash func() hash.Hash, kdf derivation, purpose byte, size int) []byte {
	h := newHash()
	v := h.BlockSize()
	fill := func(b []byte) []byte { return bytes.Repeat(b, v/max(len(b), 1)+2)[:(len(b)+v-1)/v*v] }
	input := slices.Concat(fill([]byte{purpose}), fill(kdf.Salt), fill(d.wide))
	var derived []byte
	for len(derived) < size {
		sum := bytes.Clone(input)
		for range kdf.Iterations {
			h.Reset()
			h.Write(sum)
			sum = h.Sum(sum[:0])
		}
		derived = append(derived, sum...)
		step := new(big.Int).SetBytes(fill(sum))
		step.Add(step, big.NewInt(1))
		for block := range slices.Chunk(input[v:], v) {
			n := new(big.Int).SetBytes(block)
			copy(block, n.Add(n, step).FillBytes(make([]byte, v+1))[1:])
		}
	}
	return derived[:size]
}

// decodeAll reports whether der decodes as ASN.1 without trailing bytes.
func decodeAll[T any](der []byte, into *T) bool {
	rest, err := asn1.Unmarshal(der, into)
	return err == nil && len(rest) == 0
}
