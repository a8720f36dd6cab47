package check

import (
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// FuzzRequest checks that each source and destination of a user gets an error, one reason, or a look at the kernel.
func FuzzRequest(f *testing.F) {
	in, api := networktest.Example()
	in.Networks[0].Ipv6 = true
	networktest.Publish(in.Services[0], networktest.UDP, 53, 53)
	s, attached := networktest.Parse(f, in.StateOf(2)), map[id.ID]bool{networktest.TaskID(api[1]): true}
	for _, to := range []string{"api", "api.1", "10.0.1.2", "[fd79:3125:81da::a00:10b]", "fe80::1%eth0", ":53/udp", ":65536", "8080", ""} {
		f.Add("api", to)
	}
	f.Add("other", "api")
	f.Fuzz(func(t *testing.T, from, to string) {
		i, err := New(s, attached, &localv1.CheckNetworkRequest{From: from, To: to})
		if err != nil || i.NeedsKernel() {
			return
		}
		if faults := i.Response().GetFaults(); len(faults) != 1 {
			t.Errorf("%q to %q: %q; want one reason", from, to, faults)
		}
	})
}
