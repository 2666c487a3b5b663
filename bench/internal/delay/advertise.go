package delay

import (
	"encoding/binary"
	"io"
	"net"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// advertise relays a Metadata or FindCoordinator response with the proxy's address in
// place of the broker's. from holds the frame without its length.
func (p *Proxy) advertise(client io.Writer, from io.Reader, r request) error {
	frame, err := io.ReadAll(from)
	if err != nil {
		return err
	}
	resp := r.key.Response()
	resp.SetVersion(r.version)
	body := kbin.Reader{Src: frame}
	body.Span(correlationBytes)
	if resp.IsFlexible() {
		kmsg.SkipTags(&body)
	}
	if err := resp.ReadFrom(body.Src); err != nil {
		return err
	}
	addr := p.listener.Addr().(*net.TCPAddr)
	setAddress(resp, addr.IP.String(), int32(addr.Port))
	out := resp.AppendTo(slices.Concat(make([]byte, lengthBytes), frame[:len(frame)-len(body.Src)]))
	binary.BigEndian.PutUint32(out, uint32(len(out)-lengthBytes))
	_, err = client.Write(out)
	return err
}

func setAddress(resp kmsg.Response, host string, port int32) {
	switch resp := resp.(type) {
	case *kmsg.MetadataResponse:
		for i := range resp.Brokers {
			resp.Brokers[i].Host = host
			resp.Brokers[i].Port = port
		}
	case *kmsg.FindCoordinatorResponse:
		resp.Host = host
		resp.Port = port
		for i := range resp.Coordinators {
			resp.Coordinators[i].Host = host
			resp.Coordinators[i].Port = port
		}
	}
}
