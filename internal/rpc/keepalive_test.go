package rpc

import (
	"context"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"
)

func TestEnableKeepalive(t *testing.T) {
	for name, mind := range map[string]func(dialled, accepted net.Conn) (net.Conn, error){
		"accepted connection": func(_, accepted net.Conn) (net.Conn, error) { return accepted, enableKeepalive(accepted) },
		"dialled connection": func(dialled, _ net.Conn) (net.Conn, error) {
			_, _, err := keepaliveCreds{insecure.NewCredentials(), new(newestSocket)}.Clone().ClientHandshake(t.Context(), "", dialled)
			return dialled, err
		},
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			dialled, err := net.Dial("tcp", l.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer dialled.Close()
			accepted, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer accepted.Close()
			conn, err := mind(dialled, accepted)
			if err != nil {
				t.Fatal(err)
			}
			checkKeepalive(t, conn)
		})
	}
}

func checkKeepalive(t *testing.T, conn net.Conn) {
	t.Helper()
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	option := func(level, name int) (v int) {
		if cerr := raw.Control(func(fd uintptr) { v, err = unix.GetsockoptInt(int(fd), level, name) }); cerr != nil || err != nil {
			t.Fatal(cerr, err)
		}
		return v
	}
	if option(unix.SOL_SOCKET, unix.SO_KEEPALIVE) == 0 {
		t.Error("SO_KEEPALIVE is off")
	}
	idle := time.Duration(option(unix.IPPROTO_TCP, unix.TCP_KEEPIDLE)) * time.Second
	every := time.Duration(option(unix.IPPROTO_TCP, unix.TCP_KEEPINTVL)) * time.Second
	asked := option(unix.IPPROTO_TCP, unix.TCP_KEEPCNT)
	if gone := idle + time.Duration(asked)*every; gone != keepaliveTimeout {
		t.Errorf("a silent peer is detected after %v, want %v", gone, keepaliveTimeout)
	}
	if unacknowledged := time.Duration(option(unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)) * time.Millisecond; unacknowledged != keepaliveTimeout {
		t.Errorf("TCP_USER_TIMEOUT is %v, want %v", unacknowledged, keepaliveTimeout)
	}
	if option(unix.IPPROTO_TCP, unix.TCP_THIN_LINEAR_TIMEOUTS) == 0 {
		t.Error("each lost packet doubles the retransmission timeout")
	}
}

func TestEnableKeepaliveIgnoresPipes(t *testing.T) {
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	if err := enableKeepalive(a); err != nil {
		t.Errorf("in-memory connection: %v", err)
	}
}

// plainCreds is credentials that only claim to use TLS. They send the socket of each connection to a channel.
type plainCreds struct {
	transportCreds
	sockets chan *net.TCPConn
}

func (c plainCreds) ClientHandshake(_ context.Context, _ string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c.sockets <- raw.(*net.TCPConn)
	return raw, credentials.TLSInfo{}, nil
}

func TestAStreamToASilentServerIsAcknowledgedUntilPacketsAreLost(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error { <-s.Context().Done(); return nil }))
	go server.Serve(l)
	defer server.Stop()
	creds := plainCreds{insecure.NewCredentials(), make(chan *net.TCPConn, 1)}
	conn, err := DialWith(l.Addr().String(), creds)
	must(err)
	defer conn.Close()
	if IsAcknowledged(conn) {
		t.Error("a client without a connection is acknowledged")
	}
	stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/silent/Call")
	must(err)
	if !IsAcknowledged(conn) {
		t.Fatal("a new stream is not acknowledged")
	}
	raw, err := (<-creds.sockets).SyscallConn()
	must(err)
	must(raw.Control(func(fd uintptr) {
		must(unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MINTTL, 255)) // drops the server's packets; a filter can need root
	}))
	for heartbeats := time.Tick(20 * time.Millisecond); IsAcknowledged(conn); <-heartbeats {
		must(stream.SendMsg(&emptypb.Empty{}))
	}
	if err := stream.Context().Err(); err != nil {
		t.Errorf("the loss showed only when the stream had ended: %v", err)
	}
}
