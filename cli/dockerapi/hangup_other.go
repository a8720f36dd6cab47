//go:build !linux

package dockerapi

import (
	"net"
	"sync"
	"time"
)

// hangUpPoll is the pause between two checks of a connection.
const hangUpPoll = time.Second

// watchHangUp is onHangUp for the connection of the system.
func watchHangUp(conn net.Conn, hungUp func()) (stop func()) {
	stopped := make(chan struct{})
	var polling sync.WaitGroup
	polling.Go(func() {
		for ticks := time.Tick(hangUpPoll); !isHungUp(conn); {
			select {
			case <-stopped:
				return
			case <-ticks:
			}
		}
		hungUp()
	})
	return func() { close(stopped); polling.Wait() }
}
