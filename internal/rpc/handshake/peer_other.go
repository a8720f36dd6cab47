//go:build !linux

package handshake

import "net"

// peerClosed leaves it to the handshake to find a closed connection. Servers run only on Linux.
func peerClosed(net.Conn) bool { return false }
