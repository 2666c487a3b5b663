//go:build !linux

package link

import (
	"errors"
	"os"
)

func newNamespace() (*Namespace, error) { return nil, errors.ErrUnsupported }

func (*Namespace) do(func() error) error { return errors.ErrUnsupported }

func openTUN(string) (*os.File, error) { return nil, errors.ErrUnsupported }
