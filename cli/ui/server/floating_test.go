package server

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/ui/uitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestThePagesOfNodesShowTheHolderOfAFloatingAddress(t *testing.T) {
	serve(t, func() *uitest.Swarm {
		s := uitest.New(1, 1)
		s.Node("w01").Node.Description.FloatingAddresses = []string{"203.0.113.7"}
		return s
	}, func(s *site) {
		for _, path := range []string{"/nodes", "/nodes/w01"} {
			if got := strings.Count(s.get(path), "203.0.113.7"); got != 1 {
				t.Errorf("%s has the address %d times, want once", path, got)
			}
		}
	})
}

func TestTheOverviewShowsALostAddressWithoutOtherTrouble(t *testing.T) {
	serve(t, func() *uitest.Swarm {
		s := uitest.New(1, 1)
		s.FloatingAddresses = []*modelv1.FloatingAddress{{Address: "203.0.113.7"}}
		return s
	}, func(s *site) {
		if got, want := s.get("/"), "No ready node holds"; !strings.Contains(got, want) {
			t.Errorf("got %s, want %q", got, want)
		}
	})
}
