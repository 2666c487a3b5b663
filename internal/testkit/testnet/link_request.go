package testnet

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// Request is an encoded request on a [Link], and the broker that it is for.
type Request struct {
	Address string
	Frame   []byte // size, API key, version, correlation ID, client ID, tags if flexible, body
}

// Key returns the request's API key.
func (r Request) Key() kmsg.Key { return kmsg.Key(binary.BigEndian.Uint16(r.Frame[4:])) }

// Version returns the request's API version.
func (r Request) Version() int16 { return int16(binary.BigEndian.Uint16(r.Frame[6:])) }

// Decode parses the request's body.
func (r Request) Decode() (kmsg.Request, error) {
	req := r.Key().Request()
	if req == nil {
		return nil, fmt.Errorf("unknown API key %d", r.Key())
	}
	req.SetVersion(r.Version())
	reader := kbin.Reader{Src: r.Frame[12:]}
	reader.NullableString() // the client ID
	if req.IsFlexible() {
		kmsg.SkipTags(&reader)
	}
	return req, req.ReadFrom(reader.Src)
}

// Deliver sends the request on a new connection and discards the response.
func (r Request) Deliver(dial DialFunc) error {
	conn, err := dial(context.Background(), "tcp", r.Address)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(kafkatest.Timeout)); err != nil {
		return err
	}
	if _, err := conn.Write(r.Frame); err != nil {
		return err
	}
	var size int32
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return err
	}
	_, err = io.CopyN(io.Discard, conn, int64(size))
	return err
}
