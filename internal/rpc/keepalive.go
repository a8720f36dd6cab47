package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc/credentials"
)

// TCP keepalive detects a peer whose host or network has failed. The kernel sends a probe
// after keepaliveIdle without traffic, and closes the connection after keepaliveTimeout without an
// answer. gRPC's own keepalive costs a timer for each connection, and fails when the wall
// clock is set back. It detects a hung process, which TCP keepalive does not; see
// WithKeepalive.
const (
	keepaliveIdle     = 7 * time.Second
	keepaliveInterval = time.Second
	keepaliveTimeout  = 12 * time.Second
)

// enableKeepalive sets TCP keepalive and the options for retransmissions. It ignores connections that are not TCP.
func enableKeepalive(conn net.Conn) error {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return nil
	}
	err := tcp.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable: true, Idle: keepaliveIdle, Interval: keepaliveInterval, Count: int((keepaliveTimeout - keepaliveIdle) / keepaliveInterval),
	})
	if err != nil {
		return fmt.Errorf("enable TCP keepalive: %w", err)
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return fmt.Errorf("enable TCP keepalive: %w", err)
	}
	return setRetransmission(raw)
}

// keepaliveCreds is client credentials that enable TCP keepalive on each connection.
type keepaliveCreds struct {
	transportCreds
	newest *newestSocket
}

func (c keepaliveCreds) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if err := enableKeepalive(raw); err != nil {
		return nil, nil, errors.Join(err, raw.Close())
	}
	if tcp, ok := raw.(*net.TCPConn); ok {
		c.newest.Store(tcp)
	}
	return c.transportCreds.ClientHandshake(ctx, authority, raw)
}

func (c keepaliveCreds) Clone() transportCreds {
	return keepaliveCreds{c.transportCreds.Clone(), c.newest}
}
