package network

import (
	"fmt"
	"strings"
	"testing"
)

// TestThousandsOfPortsFollowTheirTasks makes changes that do not fit into one message to the kernel.
func TestThousandsOfPortsFollowTheirTasks(t *testing.T) {
	p := newPublication(t)
	const first, count = 10000, 2400
	for n := range uint32(count) {
		publish(p.services[0], tcp, first+n, 80)
	}
	for _, name := range []string{"c2", "c3"} {
		p.t2.Ready, p.t3.Ready = name == "c2", name == "c3"
		p.set()
		for _, port := range []int{first, first + count - 1} {
			eventually(t, func() error {
				if got, err := get(p.w.outside, fmt.Sprint("10.99.0.11:", port)); !strings.HasPrefix(got, name) {
					return fmt.Errorf("port %d: answer %q, %w; want one of %s", port, got, err, name)
				}
				return nil
			})
		}
	}
}
