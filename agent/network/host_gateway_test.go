package network

import (
	"syscall"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
)

func TestAContainerReachesItsHostAtTheAddressFromAttach(t *testing.T) {
	h := newWire(t).host(1)
	serve(t, h.kernel, "host")
	s := networktest.NewSwarm("10.99.0.11")
	web, private := s.Network("web", "10.0.1.0/24"), s.Network("private", "10.0.2.0/24")
	private.Internal = true
	open := s.Task(1, s.Service("open", web, ""), web, "10.0.1.11")
	closed := s.Task(1, s.Service("closed", private, ""), private, "10.0.2.11")
	h.set(s, 1)
	c := h.attach("open", open)
	ns, err := h.manager.Attach(t.Context(), networktest.TaskID(open), open.GetCreatedIndex(), nil)
	must(t, err)
	expect(t, c, ns.Host.String(), "host saw 169.254.77.2")
	expectRefused(t, h.attach("closed", closed), ns.Host.String(), syscall.EHOSTUNREACH)
}
