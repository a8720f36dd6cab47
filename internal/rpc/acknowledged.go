package rpc

import (
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"weak"

	"google.golang.org/grpc"
)

// newestSocket holds the socket that a client has connected last.
type newestSocket = atomic.Pointer[net.TCPConn]

// sockets has the newestSocket of each client, by a weak pointer to the client. gRPC shows no socket during its TLS handshake.
var sockets sync.Map

// trackSocket keeps the socket of a client for as long as the client exists.
func trackSocket(conn *grpc.ClientConn, socket *newestSocket) {
	key := weak.Make(conn)
	sockets.Store(key, socket)
	runtime.AddCleanup(conn, sockets.Delete, any(key))
}

// IsAcknowledged reports whether a client from [Dial] has a TCP connection whose packets the server's host acknowledges,
// whatever the server does with them. It returns false if the kernel does not tell.
func IsAcknowledged(conn *grpc.ClientConn) bool {
	found, _ := sockets.Load(weak.Make(conn))
	socket, ok := found.(*newestSocket)
	if !ok || socket.Load() == nil {
		return false
	}
	raw, err := socket.Load().SyscallConn()
	return err == nil && isAcknowledged(raw)
}
