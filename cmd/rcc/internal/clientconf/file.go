package clientconf

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/textfile"
)

// readFile reads a file or pipe to the end. Its errors omit the path.
func readFile(name string) ([]byte, fs.FileMode, error) {
	if err := checkFileName(name); err != nil {
		return nil, 0, err
	}
	data, mode, err := textfile.Read(name, textfile.ConfigLimit)
	return data, mode, withoutPath(err)
}

// readFunc has the signature of [readFile].
type readFunc func(name string) ([]byte, fs.FileMode, error)

// readOnce caches the results of read, because two properties can name one pipe.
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
	if err == nil {
		err = textfile.CheckLines(text)
	}
	return text, mode, err
}

// checkFileName rejects a value that looks like file content rather than a path.
// An error that quoted such a path could leak a private key.
func checkFileName(name string) error {
	switch {
	case strings.Contains(name, "-----BEGIN") || len(name) > 4096:
		return errors.New("not a file path; for inline PEM, use the property that ends in .pem, .certificates, .certificate.chain or .key")
	case strings.ContainsAny(name, "\n\r\x00"):
		return errors.New("not a file path: it contains a line break or NUL")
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
	if err == nil {
		text, err = decodePEM(text)
	}
	switch {
	case err == nil:
		return text, nil
	case checkFileName(path) != nil:
		return nil, &storeError{text: err.Error()}
	}
	return nil, &storeError{text: fmt.Sprintf("%s: %v", path, err)}
}
