package router

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/id"
)

// TestOnlyFlowsThatNeedATranslationAreDeleted: the others can wait for their first answer, and some belong to other programs.
func TestOnlyFlowsThatNeedATranslationAreDeleted(t *testing.T) {
	t.Parallel()
	const local, remote, service, outside, host, router = "10.0.1.11", "10.0.1.12", "10.0.1.2", "192.0.2.1", "10.99.0.11", "169.254.77.2"
	want := plan.Objects{
		Containers: map[id.ID]plan.Container{{}: {Addresses: []netip.Prefix{netip.MustParsePrefix(local + "/24")}}},
		Routes:     map[plan.RouteKey]plan.Hop{},
	}
	for _, destination := range []string{local + "/32", remote + "/32", "10.0.1.0/24", "0.0.0.0/0"} {
		want.Routes[plan.RouteKey{Destination: netip.MustParsePrefix(destination)}] = plan.Hop{}
	}
	inRouter, onHost := translatedByRouter(want), translatedByHost(hostAddresses{netip.MustParseAddr(host): {}}, plan.UDPPorts{53: {}, 514: {}})
	for _, test := range []struct {
		name           string
		selects        func(flow) bool
		client, server string
		protocol       uint8
		port           uint16
		want           bool
	}{
		{"router: to a service", inRouter, local, service, unix.IPPROTO_TCP, 80, true},
		{"router: to the outside", inRouter, local, outside, unix.IPPROTO_ICMP, 0, true},
		{"router: to a published port", inRouter, outside, router, unix.IPPROTO_UDP, 53, true},
		{"router: from a container to itself", inRouter, local, local, unix.IPPROTO_TCP, 80, true},
		{"router: to a container", inRouter, local, remote, unix.IPPROTO_TCP, 80, false},
		{"router: from a published port of another node", inRouter, outside, local, unix.IPPROTO_TCP, 80, false},
		{"router: to its name server", inRouter, local, "127.0.0.11", unix.IPPROTO_UDP, 53, false},
		{"router: from its name server", inRouter, router, outside, unix.IPPROTO_UDP, 53, false},
		{"host: from the router to the outside", onHost, router, outside, unix.IPPROTO_TCP, 80, true},
		{"host: to a published port", onHost, outside, host, unix.IPPROTO_UDP, 53, true},
		{"host: to a published port at a loopback address", onHost, "127.0.0.1", "127.0.1.1", unix.IPPROTO_UDP, 514, true},
		{"host: to its name server", onHost, "127.0.0.1", "127.0.0.53", unix.IPPROTO_UDP, 53, false},
		{"host: from a loopback address to the router", onHost, "127.0.0.1", router, unix.IPPROTO_TCP, 80, true},
		{"host: from the router to itself", onHost, router, router, unix.IPPROTO_TCP, 80, true},
		{"host: from the outside to the router", onHost, outside, router, unix.IPPROTO_UDP, 53, false},
		{"host: from the router to the host", onHost, router, host, unix.IPPROTO_TCP, 22, false},
		{"host: to another port", onHost, outside, host, unix.IPPROTO_UDP, 123, false},
		{"host: to a TCP port with the same number", onHost, outside, host, unix.IPPROTO_TCP, 53, false},
		{"host: to the same port of another machine", onHost, host, outside, unix.IPPROTO_UDP, 53, false},
	} {
		f := flow{client: netip.MustParseAddr(test.client), server: netip.MustParseAddr(test.server), protocol: test.protocol, serverPort: test.port}
		if got := test.selects(f); got != test.want {
			t.Errorf("%s: deleted %t, want %t", test.name, got, test.want)
		}
	}
}
