package wire

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
)

// apiVersionsFallbacks lists the ApiVersions versions to try, in order. Each
// attempt uses a new connection, because some brokers disconnect or send a
// malformed response instead of the v0 error response that KIP-511 requires.
// Only v3 and later report features.
var apiVersionsFallbacks = []int16{4, 3, 2, 0}

// unsupportedVersionError is an UNSUPPORTED_VERSION response to ApiVersions.
// newest is the highest version to try next.
type unsupportedVersionError struct{ requested, newest int16 }

func (e *unsupportedVersionError) Error() string {
	return fmt.Sprintf("ApiVersions v%d failed with %s", e.requested, kerr.UnsupportedVersion.Message)
}

// Unwrap returns ErrMalformed.
func (e *unsupportedVersionError) Unwrap() error { return ErrMalformed }

// connect dials, negotiates versions and authenticates. maxVersion is the last
// ApiVersions version that succeeded, or -1. Each SASL mechanism is tried on a
// new connection, because brokers disconnect after rejecting one.
func connect(ctx context.Context, config *Config, broker int32, address string, id uint64, maxVersion int16) (*Conn, error) {
	c, err := negotiate(ctx, config, broker, address, id, maxVersion)
	if err != nil || len(config.Mechanisms) == 0 {
		return c, err
	}
	for i, mechanism := range config.Mechanisms {
		if i > 0 {
			if c, err = negotiate(ctx, config, broker, address, id, c.versions.RequestVersion); err != nil {
				return nil, err
			}
		}
		if err = c.authenticate(ctx, mechanism); err == nil {
			return c, nil
		}
		c.Close()
		if !errors.Is(err, kerr.UnsupportedSaslMechanism) {
			break
		}
	}
	return nil, err
}

// negotiate dials and sends ApiVersions. After a disconnect it retries the same
// version once before falling back, because the broker may be restarting.
func negotiate(ctx context.Context, config *Config, broker int32, address string, id uint64, maxVersion int16) (*Conn, error) {
	var lastErr error
	for _, version := range apiVersionsFallbacks {
		if maxVersion >= 0 && version > maxVersion {
			continue
		}
		for range 2 {
			c, err := dial(ctx, config, broker, address, id)
			if err != nil {
				return nil, err
			}
			c.versions, lastErr = c.requestVersions(ctx, versionsRequest(version))
			if lastErr == nil {
				return c, nil
			}
			c.Close()
			if !errors.Is(lastErr, ErrDisconnected) || ctx.Err() != nil {
				break
			}
		}
		fallBack := errors.Is(lastErr, ErrDisconnected) || errors.Is(lastErr, ErrMalformed) && !errors.Is(lastErr, errFrame)
		if !fallBack || ctx.Err() != nil {
			return nil, lastErr
		}
		if unsupported := (*unsupportedVersionError)(nil); errors.As(lastErr, &unsupported) {
			maxVersion = unsupported.newest
		}
	}
	return nil, lastErr
}

// initialCorrelationID makes the first request's correlation ID "\r\n\r\n". A
// line-based server, such as an HTTP server, then responds immediately instead
// of waiting for the end of a line.
const initialCorrelationID = 0x0d0a0d0a - 1

func dial(ctx context.Context, config *Config, broker int32, address string, id uint64) (*Conn, error) {
	dialCtx, cancel := context.WithTimeout(ctx, config.Timeout)
	defer cancel()
	socket, err := config.Dial(dialCtx, "tcp", address)
	if err != nil {
		return nil, classify(ctx, ErrUnreachable, err)
	}
	return &Conn{
		correlation: initialCorrelationID,
		id:          id, broker: broker, address: address, config: config,
		format: kmsg.NewRequestFormatter(kmsg.FormatterClientID(config.ClientID)),
		socket: socket, reader: bufio.NewReader(socket),
	}, nil
}

// TryAPIVersions sends ApiVersions as the first request of a new connection, as kgo does for a broker
// from the metadata. It returns nil if the broker accepts the version, or rejects it as KIP-511 requires.
func (c *Client) TryAPIVersions(ctx context.Context, broker int32, clusterID string, version int16) error {
	addresses, err := c.addresses(broker)
	if err != nil {
		return err
	}
	conn, err := dial(ctx, &c.config, broker, addresses[0], c.nextID.Add(1))
	if err != nil {
		return err
	}
	defer conn.Close()
	req := versionsRequest(version)
	if clusterID != "" { // KIP-1242
		req.ClusterID = &clusterID
		req.NodeID = broker
	}
	_, err = conn.requestVersions(ctx, req)
	if _, rejected := errors.AsType[*unsupportedVersionError](err); rejected {
		return nil
	}
	return err
}

func versionsRequest(version int16) *kmsg.ApiVersionsRequest {
	req := kmsg.NewPtrApiVersionsRequest()
	req.SetVersion(version)
	req.ClientSoftwareName = "rcc-check"
	req.ClientSoftwareVersion = "1"
	return req
}

func (c *Conn) requestVersions(ctx context.Context, req *kmsg.ApiVersionsRequest) (Versions, error) {
	version := req.Version
	e := c.Do(ctx, req)
	// A broker that does not support the version responds with v0, which may also decode as the newer version.
	if v0 := new(kmsg.ApiVersionsResponse); v0.ReadFrom(e.Bytes) == nil && v0.ErrorCode == kerr.UnsupportedVersion.Code {
		return Versions{}, &unsupportedVersionError{version, advertisedMax(v0, version-1)}
	}
	if e.Err != nil {
		return Versions{}, e.Err
	}
	versions, err := versionsOf(e.Response.(*kmsg.ApiVersionsResponse))
	if err != nil {
		return Versions{}, fmt.Errorf("%w: ApiVersions v%d: %w", ErrMalformed, version, err)
	}
	versions.RequestVersion = version
	return versions, nil
}

// advertisedMax returns the highest ApiVersions version advertised in resp, or
// limit if that is lower or resp advertises none.
func advertisedMax(resp *kmsg.ApiVersionsResponse, limit int16) int16 {
	for _, k := range resp.ApiKeys {
		if k.ApiKey == int16(kmsg.ApiVersions) && k.MaxVersion < limit {
			return k.MaxVersion
		}
	}
	return limit
}

// authenticate performs SASL authentication (KIP-43, KIP-152).
func (c *Conn) authenticate(ctx context.Context, mechanism sasl.Mechanism) error {
	if err := c.handshake(ctx, mechanism); err != nil {
		return err
	}
	session, token, err := mechanism.Authenticate(ctx, c.address) // HOST:PORT, as kgo passes it
	for done := false; err == nil && (!done || len(token) > 0); {
		req := kmsg.NewPtrSASLAuthenticateRequest()
		req.SetVersion(max(0, c.versions.Max(req.Key(), 2)))
		req.SASLAuthBytes = token
		e := c.Do(ctx, req)
		if e.Err != nil {
			return e.Err
		}
		resp := e.Response.(*kmsg.SASLAuthenticateResponse)
		if code := kerr.ErrorForCode(resp.ErrorCode); code != nil {
			return fmt.Errorf("%w: %w", ErrAuthentication, code)
		}
		if lifetime := resp.SessionLifetimeMillis; lifetime > 0 {
			c.expires = time.Now().Add(time.Duration(lifetime) * time.Millisecond / 2)
		}
		if done {
			break // the response to the client's final message carries no challenge
		}
		done, token, err = session.Challenge(resp.SASLAuthBytes)
	}
	if err != nil {
		return fmt.Errorf("%w: %s: %w", ErrAuthentication, mechanism.Name(), err)
	}
	return nil
}

// handshake selects the SASL mechanism.
func (c *Conn) handshake(ctx context.Context, mechanism sasl.Mechanism) error {
	req := kmsg.NewPtrSASLHandshakeRequest()
	req.SetVersion(1)
	req.Mechanism = mechanism.Name()
	e := c.Do(ctx, req)
	if e.Err != nil {
		return e.Err
	}
	if code := kerr.ErrorForCode(e.Response.(*kmsg.SASLHandshakeResponse).ErrorCode); code != nil {
		return fmt.Errorf("%w: %s: %w", ErrAuthentication, mechanism.Name(), code)
	}
	return nil
}
