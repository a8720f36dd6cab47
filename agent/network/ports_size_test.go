package network

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/plan"
)

// TestThousandsOfPortsFollowTheirTasks makes changes that do not fit into one message to the kernel.
func TestThousandsOfPortsFollowTheirTasks(t *testing.T) {
	p := newPublication(t)
	const first, count = 10000, 2400
	for n := range uint32(count) {
		networktest.Publish(p.Services[0], networktest.TCP, first+n, 80)
	}
	for _, name := range []string{"c2", "c3"} {
		p.t2.Ready, p.t3.Ready = name == "c2", name == "c3"
		p.set()
		for _, port := range []int{first, first + count - 1} {
			networktest.Eventually(t, func() error {
				if got, err := get(p.w.Outside, fmt.Sprint("10.99.0.11:", port)); !strings.HasPrefix(got, name) {
					return fmt.Errorf("port %d: answer %q, %w; want one of %s", port, got, err, name)
				}
				return nil
			})
		}
	}
}

// TestTheLinkBetweenHostAndRouterCarriesThePacketsOfContainers: else clients of published ports depend on ICMP errors, which
// many firewalls drop, for example those of AWS, whose hosts have an MTU of 9001.
func TestTheLinkBetweenHostAndRouterCarriesThePacketsOfContainers(t *testing.T) {
	w := newWire(t)
	h := w.host(1)
	link, err := h.kernel.LinkByName("eth0")
	must(t, err)
	must(t, h.kernel.LinkSetMTU(link, 9000))
	s := networktest.NewSwarm("10.99.0.11")
	web := s.Network("web", "10.0.1.0/24")
	task := s.Task(1, s.Service("api", web, "10.0.1.2"), web, "10.0.1.11")
	h.set(s, 1)
	c := h.attach("c", task)
	h.stop()
	router, err := netns.Open(h.manager.RouterNamespace())
	must(t, err)
	defer router.Close()
	check := func(when string) {
		t.Helper()
		inside, err := c.kernel.LinkByName(plan.ContainerLink)
		must(t, err)
		for name, k := range map[string]*netns.Namespace{plan.HostLink: h.kernel, plan.Uplink: router} {
			link, err := k.LinkByName(name)
			must(t, err)
			if got, sent := link.Attrs().MTU, inside.Attrs().MTU; got != 9000 || sent < 8000 {
				t.Errorf("%s: the container sends packets of %d bytes, and the link %s carries %d; want the 9000 of the host", when, sent, name, got)
			}
		}
	}
	check("a new router")
	for name, k := range map[string]*netns.Namespace{plan.HostLink: h.kernel, plan.Uplink: router} {
		link, err := k.LinkByName(name)
		must(t, err)
		must(t, k.LinkSetMTU(link, 1500))
	}
	h.applyHere()
	check("the router of a former version")
}
