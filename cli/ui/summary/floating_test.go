package summary_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/phrase/floatingport"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnAnnouncedAddressWithoutAHolderNeedsAttention(t *testing.T) {
	swarm := uitest.New(1, 1)
	swarm.Node("w01").Node.Description.FloatingAddresses = []string{"192.0.2.10"}
	s, err := state.Read(t.Context(), swarm.List)
	if err != nil {
		t.Fatal(err)
	}
	s.FloatingAddresses = []*modelv1.FloatingAddress{{Address: "192.0.2.10"}, {Address: "192.0.2.11"}, {Address: "192.0.2.12", Unannounced: true}}
	want := summary.Lines{Level: summary.Attention, First: "No ready node holds the floating address 192.0.2.11.", Second: "Run ctl explain 192.0.2.11."}
	if got := summary.Swarm(s); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	s.InTeams = true
	if got := summary.Swarm(s); got.Level != summary.Fine {
		t.Errorf("got %+v for a team, which sees no holders", got)
	}
	swarm.Node("w01").Node.Status.State = modelv1.NodeState_NODE_STATE_DOWN
	if s, err = state.Read(t.Context(), swarm.List); err != nil {
		t.Fatal(err)
	}
	s.FloatingAddresses = []*modelv1.FloatingAddress{{Address: "192.0.2.11"}}
	if got := summary.Swarm(s); got.Level != summary.Alert || got.First != want.First || !strings.Contains(got.Second, "w01 is down.") {
		t.Errorf("got %+v, want an alert with the address before the node", got)
	}
}

func TestAHostPortThatAnAddressRefusesNeedsAttention(t *testing.T) {
	const address, port = "192.0.2.10", "192.0.2.10: port 80 of service shop_web is "
	swarm := uitest.Healthy()
	swarm.FloatingAddresses = []*modelv1.FloatingAddress{{Address: address}}
	swarm.Node("w01").Node.Description.FloatingAddresses = []string{address}
	swarm.Service("shop_web").Template.HostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 80}}
	linesWith := func(cause string) summary.Lines {
		swarm.Findings[address] = []*controlv1.Finding{{Cause: cause}}
		s, err := state.Read(t.Context(), swarm.List)
		if err != nil {
			t.Fatal(err)
		}
		return summary.Swarm(s)
	}
	if got := linesWith(port + "not forwarded to other nodes"); got.Level != summary.Fine {
		t.Errorf("got %+v for a port that the holder serves", got)
	}
	cause := port + floatingport.Refused("w01")
	want := summary.Lines{Level: summary.Attention, First: cause + ".", Second: "Run ctl explain 192.0.2.10."}
	if got := linesWith(cause); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
