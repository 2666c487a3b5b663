package clientconf

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/des"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"hash"
	"math/big"
	"slices"
	"unicode/utf16"
)

// hintConvertKey is the hint for an unsupported key format.
const hintConvertKey = "convert it: openssl pkcs8 -topk8 -v2 aes256 -in KEY -out KEY.pem"

// parseKey reads a private key from its PEM block.
func parseKey(block *pem.Block, password string) (any, *storeError) {
	der, traditional := block.Bytes, block.Headers["DEK-Info"] != ""
	encrypted := traditional || block.Type == "ENCRYPTED PRIVATE KEY"
	switch {
	case encrypted && password == "":
		return nil, &storeError{text: "the key is encrypted", hint: "set " + keyPassword}
	case traditional:
		var err error
		der, err = x509.DecryptPEMBlock(block, []byte(password)) //nolint:staticcheck // its padding oracle needs an attacker who can submit keys
		if errors.Is(err, x509.IncorrectPasswordError) {
			return nil, wrongKeyPassword()
		} else if err != nil {
			return nil, unsupportedKey()
		}
	case encrypted:
		var problem *storeError
		if der, problem = decryptKey(der, password); problem != nil {
			return nil, problem
		}
	}
	for _, parse := range []func([]byte) (any, error){
		x509.ParsePKCS8PrivateKey,
		func(der []byte) (any, error) { return x509.ParsePKCS1PrivateKey(der) },
		func(der []byte) (any, error) { return x509.ParseECPrivateKey(der) },
	} {
		if key, err := parse(der); err == nil {
			return key, nil
		}
	}
	if encrypted {
		return nil, wrongKeyPassword()
	}
	return nil, &storeError{text: "the key is corrupt or has an unsupported type"}
}

func wrongKeyPassword() *storeError {
	return &storeError{text: keyPassword + " does not decrypt the key"}
}

// ASN.1 structures of a PKCS#8 EncryptedPrivateKeyInfo that uses PBES2 (RFC
// 5958, RFC 8018).
type (
	encryptedKey struct {
		Algorithm pkix.AlgorithmIdentifier
		Data      []byte
	}
	pbes2Parameters struct {
		Derivation, Encryption pkix.AlgorithmIdentifier
	}
	pbkdf2Parameters struct {
		Salt       []byte
		Iterations int
		KeyLength  int                      `asn1:"optional"`
		PRF        pkix.AlgorithmIdentifier `asn1:"optional"`
	}
)

// maxIterations limits PBKDF2 key derivation to a few seconds.
const maxIterations = 10_000_000

// Object identifiers from RFC 8018.
const (
	oidPBES2  = "1.2.840.113549.1.5.13"
	oidPBKDF2 = "1.2.840.113549.1.5.12"

	oidPKCS12TripleDES = "1.2.840.113549.1.12.1.3" // RFC 7292
)

var keyHashes = map[string]func() hash.Hash{
	"":                    sha1.New, // the default
	"1.2.840.113549.2.7":  sha1.New,
	"1.2.840.113549.2.9":  sha256.New,
	"1.2.840.113549.2.10": sha512.New384,
	"1.2.840.113549.2.11": sha512.New,
}

// keyCipher is a block cipher in CBC mode.
type keyCipher struct {
	keySize int
	block   func(key []byte) (cipher.Block, error)
}

var keyCiphers = map[string]keyCipher{
	"2.16.840.1.101.3.4.1.2":  {16, aes.NewCipher},
	"2.16.840.1.101.3.4.1.22": {24, aes.NewCipher},
	"2.16.840.1.101.3.4.1.42": {32, aes.NewCipher},
	"1.2.840.113549.3.7":      {24, des.NewTripleDESCipher},
}

// keyScheme holds the encryption parameters and ciphertext of a private key.
type keyScheme struct {
	hash       func() hash.Hash
	salt       []byte
	iterations int
	cipher     keyCipher
	iv, data   []byte
	pkcs12     bool // whether pkcs12Derive yields the key and the IV
}

// parseScheme parses the formats that OpenSSL and Java write: PBES2 with PBKDF2
// and AES or triple DES, and PBE-SHA1-3DES. It reports false for any other.
func parseScheme(der []byte) (s keyScheme, ok bool) {
	var info encryptedKey
	var scheme pbes2Parameters
	var derivation pbkdf2Parameters
	if !decodeAll(der, &info) {
		return s, false
	}
	if info.Algorithm.Algorithm.String() == oidPKCS12TripleDES && decodeAll(info.Algorithm.Parameters.FullBytes, &derivation) {
		s = keyScheme{pkcs12: true, salt: derivation.Salt, iterations: derivation.Iterations, cipher: keyCipher{24, des.NewTripleDESCipher}, data: info.Data}
		return s, len(s.salt) > 0 && s.iterations >= 1 && s.iterations <= maxIterations
	}
	if info.Algorithm.Algorithm.String() != oidPBES2 ||
		!decodeAll(info.Algorithm.Parameters.FullBytes, &scheme) || scheme.Derivation.Algorithm.String() != oidPBKDF2 ||
		!decodeAll(scheme.Derivation.Parameters.FullBytes, &derivation) ||
		!decodeAll(scheme.Encryption.Parameters.FullBytes, &s.iv) {
		return s, false
	}
	s.hash, s.cipher = keyHashes[derivation.PRF.Algorithm.String()], keyCiphers[scheme.Encryption.Algorithm.String()]
	s.salt, s.iterations, s.data = derivation.Salt, derivation.Iterations, info.Data
	return s, s.hash != nil && s.cipher.block != nil && s.iterations >= 1 && s.iterations <= maxIterations
}

// decryptKey decrypts a PKCS#8 key. A wrong password can yield valid padding, so
// success does not guarantee that the result parses.
func decryptKey(der []byte, password string) ([]byte, *storeError) {
	s, ok := parseScheme(der)
	if !ok {
		return nil, unsupportedKey()
	}
	var derived []byte
	var err error
	if s.pkcs12 {
		derived, s.iv = s.pkcs12Derive(password, 1, s.cipher.keySize), s.pkcs12Derive(password, 2, des.BlockSize)
	} else if derived, err = pbkdf2.Key(s.hash, password, s.salt, s.iterations, s.cipher.keySize); err != nil {
		return nil, unsupportedKey()
	}
	block, err := s.cipher.block(derived)
	if err != nil || len(s.iv) != block.BlockSize() || len(s.data) == 0 || len(s.data)%block.BlockSize() != 0 {
		return nil, &storeError{text: "the key is corrupt"}
	}
	plain := make([]byte, len(s.data))
	cipher.NewCBCDecrypter(block, s.iv).CryptBlocks(plain, s.data)
	pad := int(plain[len(plain)-1])
	if pad == 0 || pad > block.BlockSize() {
		return nil, wrongKeyPassword()
	}
	return plain[:len(plain)-pad], nil
}

// pkcs12Derive derives size bytes with SHA-1 as in RFC 7292, appendix B.2. The
// purpose is 1 for a key and 2 for an IV.
func (s keyScheme) pkcs12Derive(password string, purpose byte, size int) []byte {
	const v = sha1.BlockSize
	fill := func(b []byte) []byte { return bytes.Repeat(b, v/len(b)+2)[:(len(b)+v-1)/v*v] }
	var wide []byte
	for _, unit := range utf16.Encode([]rune(password + "\x00")) {
		wide = append(wide, byte(unit>>8), byte(unit))
	}
	input := slices.Concat(fill([]byte{purpose}), fill(s.salt), fill(wide))
	var derived []byte
	for len(derived) < size {
		sum := sha1.Sum(input)
		for range s.iterations - 1 {
			sum = sha1.Sum(sum[:])
		}
		derived = append(derived, sum[:]...)
		step := new(big.Int).SetBytes(fill(sum[:]))
		step.Add(step, big.NewInt(1))
		for block := range slices.Chunk(input[v:], v) {
			n := new(big.Int).SetBytes(block)
			copy(block, n.Add(n, step).FillBytes(make([]byte, v+1))[1:])
		}
	}
	return derived[:size]
}

func unsupportedKey() *storeError {
	return &storeError{text: "unsupported key encryption scheme", hint: hintConvertKey}
}

// decodeAll reports whether der decodes as ASN.1 without trailing bytes.
func decodeAll(der []byte, into any) bool {
	rest, err := asn1.Unmarshal(der, into)
	return err == nil && len(rest) == 0
}
