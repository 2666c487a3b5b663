package link

import (
	"context"
	"net"
	"os"
)

// Namespace is a network namespace. A nil *Namespace is that of the process.
type Namespace struct{ file *os.File }

// Do calls f in the namespace. The sockets and processes that f creates on its own
// goroutine stay there.
func (n *Namespace) Do(f func() error) error {
	if n == nil {
		return f()
	}
	return n.do(f)
}

// Dial connects from within the namespace. The host must be an IP address.
func (n *Namespace) Dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = n.Do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

func (n *Namespace) close() {
	if n != nil {
		_ = n.file.Close() // it is read-only
	}
}
