package clientconf

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/textfile"
)

// maxFileBytes limits the size of an input file. Real CA bundles and key stores
// are much smaller.
const maxFileBytes = 8 << 20

// readFile reads a file or pipe to the end. Its errors omit the path.
func readFile(name string) ([]byte, fs.FileMode, error) {
	if err := checkFileName(name); err != nil {
		return nil, 0, err
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, 0, withoutPath(err)
	}
	defer func() { _ = f.Close() }() // opened read-only
	info, err := f.Stat()
	if err != nil {
		return nil, 0, withoutPath(err)
	}
	text, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	switch {
	case err != nil:
		return nil, 0, withoutPath(err)
	case len(text) > maxFileBytes:
		return nil, 0, fmt.Errorf("larger than %d MiB", maxFileBytes>>20)
	}
	return text, info.Mode(), nil
}

// readFunc has the signature of [readFile].
type readFunc func(name string) ([]byte, fs.FileMode, error)

// readOnce caches the results of read, because a pipe can be read only once.
func readOnce(read readFunc) readFunc {
	type result struct {
		data []byte
		mode fs.FileMode
		err  error
	}
	results := make(map[string]result)
	return func(name string) ([]byte, fs.FileMode, error) {
		r, ok := results[name]
		if !ok {
			r.data, r.mode, r.err = read(name)
			results[name] = r
		}
		return r.data, r.mode, r.err
	}
}

// readText reads and decodes a text file. Its errors omit the path.
func (read readFunc) readText(name string) (string, fs.FileMode, error) {
	data, mode, err := read(name)
	if err != nil {
		return "", 0, err
	}
	text, err := textfile.Decode(data)
	return text, mode, err
}

// checkFileName rejects a value that looks like file content rather than a path.
// An error that quoted such a path could leak a private key.
func checkFileName(name string) error {
	if strings.Contains(name, "-----BEGIN") || strings.ContainsAny(name, "\n\r\x00") || len(name) > 4096 {
		return errors.New("not a file path; for inline PEM, use the property that ends in .pem, .certificates, .certificate.chain or .key")
	}
	return nil
}

// withoutPath returns the cause of an [fs.PathError], and any other error
// unchanged.
func withoutPath(err error) error {
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err
	}
	return err
}

// readStoreFile reads a certificate or key file. It decodes a PEM file. The
// error includes the path unless checkFileName rejects it.
func (l *loader) readStoreFile(path string) ([]byte, *storeError) {
	text, _, err := l.read(path)
	switch {
	case err == nil:
		return decodePEM(text), nil
	case checkFileName(path) != nil:
		return nil, &storeError{text: err.Error()}
	}
	return nil, &storeError{text: fmt.Sprintf("%s: %v", path, err)}
}
