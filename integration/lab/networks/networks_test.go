//go:build lab

package networks

import (
	"context"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/testenv"
)

func TestNetworks(t *testing.T) {
	s := newSwarm(t)
	ctx, stop := context.WithTimeout(t.Context(), 10*time.Minute) // all stories together take more than 4 minutes
	t.Cleanup(stop)
	s.Ctx = ctx
	for _, story := range []struct {
		name string
		run  func(*swarm)
		long bool
	}{
		{name: "containers reach what their networks allow", run: flows},
		{name: "a manager shows what another node sees", run: inspect},
		{name: "an update loses no connection", run: update},
		{name: "an update loses no connection of a node without a manager", run: updateWithoutManager},
		{name: "a port is closed only when each node has confirmed it", run: closePortsWithoutManager},
		{name: "a host that has left a network passes connections on", run: leaveNetwork, long: true},
		{name: "only the failed part is missing", run: failures},
		{name: "containers pass the defaults of other firewalls, and not their specific rules", run: besideFirewalls},
		{name: "new keys of all hosts keep connections open", run: replaceKeys, long: true},
		{name: "a removed node whose daemon is suspended is cut off within a second, and joins again", run: removePaused},
		{name: "nothing between hosts was readable", run: func(s *swarm) { s.wire.isEncrypted(s) }},
		{name: "without encryption, the same connections work", run: turnOffEncryption},
		{name: "without encryption, an update loses no connection", run: update, long: true},
		{name: "without encryption, an update loses no connection of a node without a manager", run: updateWithoutManager, long: true},
		{name: "without encryption, only the failed part is missing", run: failuresWithoutEncryption, long: true},
		{name: "packets of strangers are ignored", run: strangers},
		{name: "without encryption, a removed node is cut off within a second", run: removeSeparated},
		{name: "the removal of the last network leaves nothing", run: remove},
	} {
		if !t.Run(story.name, func(t *testing.T) {
			if story.long {
				testenv.Long(t)
			}
			story.run(&swarm{&fixture.Stage{T: t, Ctx: s.Ctx, Lab: s.Lab, Hosts: s.Hosts}, s.wire})
		}) {
			s.LogRouterCounters()
			break // the next story may depend on what this one has left
		}
	}
}

func remove(s *swarm) {
	const traces = "ls /run/skep/netns; nft list ruleset | grep -E '^table ip6? skep [{]|comment .skep.$'; grep -l dns-serve[r] /proc/[0-9]*/cmdline; ip -o link | grep -Ev ': (lo|eth0)[@:]'"
	nodes := []string{"m1", "w1"}
	for _, name := range nodes {
		s.Must(name, traces, "router", "table ip skep", "/cmdline", "skep0")
	}
	s.Must("m1", "ctl service rm $(ctl service ls -q)")
	s.Until("m1", "ctl service ls -q", "")
	s.Must("m1", "ctl network rm shop vault")
	for _, name := range nodes {
		s.Until(name, traces, "")
	}
}
