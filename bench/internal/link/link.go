// Package link joins two private network namespaces with TUN devices, and delays the IP
// packets between them. Unlike a delaying proxy, it leaves TCP's windows and slow start
// in force. It needs Linux, root and the ip command.
//
// The namespaces have no names, so the kernel removes them with the last process that
// uses them.
package link

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// ErrUnavailable indicates that this machine or user cannot create a link.
var ErrUnavailable = errors.New("a TCP link needs Linux, root, TUN devices and the ip command")

const (
	device     = "delayed0" // in both namespaces
	clientAddr = "192.0.2.2"
	mtu        = 9000
	maxPackets = 1 << 14 // in flight in each direction
)

// Conditions describes a link. The zero value neither delays nor limits it.
type Conditions struct {
	RTT  time.Duration
	Rate int // bytes a second in each direction, for all connections together; 0 is unlimited
}

// Link is a network path on which Client reaches the ports of Server's 127.0.0.1. Its
// methods are safe for concurrent use.
type Link struct {
	Server, Client *Namespace

	conditions atomic.Pointer[Conditions]
	startup    startup
	devices    []*os.File
	wg         sync.WaitGroup
}

// New creates a link without delay. The caller must close it.
func New() (*Link, error) {
	l := new(Link)
	l.Set(Conditions{})
	if err := l.open(); err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

func (l *Link) open() (err error) {
	if _, err := exec.LookPath("ip"); err != nil {
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	if l.Server, err = l.addEnd("link set lo up", "route add "+clientAddr+" dev "+device); err != nil {
		return err
	}
	// The client's own loopback stays down, so that a broker needs no other advertised address.
	if l.Client, err = l.addEnd("address add "+clientAddr+" dev "+device, "route add 127.0.0.1 dev "+device+" src "+clientAddr); err != nil {
		return err
	}
	server, client := l.devices[0], l.devices[1]
	l.forward(server, client, func([]byte) {})
	l.forward(client, server, l.startup.observe)
	return nil
}

// addEnd creates a namespace with a device, and runs ip commands there. It may return
// the namespace with an error.
func (l *Link) addEnd(commands ...string) (*Namespace, error) {
	n, err := newNamespace()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return n, n.Do(func() error {
		tun, err := openTUN(device)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
		l.devices = append(l.devices, tun)
		if err := os.WriteFile("/proc/sys/net/ipv4/conf/"+device+"/route_localnet", []byte("1"), 0); err != nil {
			return fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
		ip := exec.Command("ip", "-batch", "-")
		ip.Stdin = strings.NewReader(fmt.Sprintf("link set %s up mtu %d txqueuelen %d\n%s\n", device, mtu, maxPackets, strings.Join(commands, "\n")))
		if text, err := ip.CombinedOutput(); err != nil {
			return fmt.Errorf("ip: %w: %s", err, text)
		}
		return nil
	})
}

// Set applies to the packets that enter the link from now on.
func (l *Link) Set(c Conditions) { l.conditions.Store(&c) }

// TakeStartup returns the time from the first connection to the first Kafka Fetch request
// since the previous call, or 0 if there was none.
func (l *Link) TakeStartup() time.Duration { return l.startup.take() }

// Close removes the devices and releases the namespaces.
func (l *Link) Close() {
	for _, tun := range l.devices {
		_ = tun.Close() // nothing is buffered
	}
	l.wg.Wait()
	l.Server.close()
	l.Client.close()
}

type packet struct {
	buffer *[mtu]byte
	size   int
	due    time.Time
}

var buffers = sync.Pool{New: func() any { return new([mtu]byte) }}

// forward relays one direction in the background, until from is closed.
func (l *Link) forward(from, to *os.File, observe func(packet []byte)) {
	inFlight := make(chan packet, maxPackets)
	l.wg.Go(func() {
		defer close(inFlight)
		var q queue
		for {
			buffer := buffers.Get().(*[mtu]byte)
			size, err := from.Read(buffer[:])
			if err != nil {
				return
			}
			observe(buffer[:size])
			if due, ok := q.admit(time.Now(), size, *l.conditions.Load()); ok {
				inFlight <- packet{buffer, size, due}
			}
		}
	})
	l.wg.Go(func() {
		for p := range inFlight {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.buffer[:p.size]) // a failure is a lost packet
			buffers.Put(p.buffer)
		}
	})
}
