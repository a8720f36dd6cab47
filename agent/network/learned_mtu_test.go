package network

import (
	"errors"
	"fmt"
	"net"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
)

// TestALargeDatagramToAPublishedPortDoesNotStopTheTunnel sends it from the host of the task through the other one. The router
// there refuses its size, so the first host learns a smaller MTU for the address to which its tunnel sends.
func TestALargeDatagramToAPublishedPortDoesNotStopTheTunnel(t *testing.T) {
	w := newWire(t)
	w.tunnelOnly = map[uint32]bool{1: true, 2: true}
	p := newPairWith(t, w, networktest.WireGuardOn)
	networktest.Publish(p.Services[0], networktest.UDP, 7000, 7000)
	p.t2.PublishedAddress = p.t2.GetAttachments()[0].GetAddress()
	p.set(2)
	networktest.Eventually(t, func() error {
		err := p.h2.kernel.Do(func() error {
			c, err := net.Dial("udp4", "10.99.0.11:7000")
			if err != nil {
				return err
			}
			_, err = c.Write(make([]byte, 1400))
			return errors.Join(err, c.Close())
		})
		routes, failed := p.h2.kernel.RouteGet(net.ParseIP("10.99.0.11"))
		if len(routes) == 0 || routes[0].MTU == 0 {
			return fmt.Errorf("the host has learned no MTU: %v, %w", routes, errors.Join(err, failed))
		}
		return nil
	})
	dial(t, p.c1, "10.0.1.12:81", p.c2).exchange(t, 2_000_000)
}
