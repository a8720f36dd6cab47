package dockerapi_test

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-project/skep/cli/clitest"
)

// TestTheContainersOfARemovedServiceNeedNoRemoval sends the requests with which Terraform destroys a service that has a grace period.
func TestTheContainersOfARemovedServiceNeedNoRemoval(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Ctl("service create --quiet --update-monitor 1ms --name ping alpine stubborn")
		c := newClient(s)
		var first container.InspectResponse
		c.send("GET", "/containers/ping.1/json", "", &first)
		c.send("DELETE", "/services/ping", "", nil)
		c.refused(c.send("POST", "/containers/"+first.ID+"/wait?condition=removed", "", nil), 404, "No such container: "+first.ID)
		c.refused(c.send("DELETE", "/containers/"+first.ID+"?force=1&v=1", "", nil), 404, "No such container: "+first.ID)
	})
}

// TestEventsShowTheWholeLifeOfAContainer reads events as dozzle does, which lists a container until it is destroyed. Scripts read
// the fields status and id.
func TestEventsShowTheWholeLifeOfAContainer(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		since := nextSecond()
		s.Ctl("service create --detach --restart-condition none --name web alpine crash")
		s.Ctl("service create --detach --constraint node.hostname==none --name pending alpine") // without a node, its task has no container
		time.Sleep(5 * time.Second)
		s.Ctl("service rm web pending")
		time.Sleep(time.Second)
		path := "/events?since=" + since + "&until=" + nextSecond() + "&filters=" + escape(`{"type":["container"]}`)
		var got []string
		for lines := json.NewDecoder(newClient(s).send("GET", path, "", nil).Body); lines.More(); {
			var e struct {
				Action, Status, ID string
				Actor              struct{ ID string }
			}
			if err := lines.Decode(&e); err != nil || e.Status != e.Action || e.ID != e.Actor.ID {
				s.Fatalf("%+v, %v; want the action as status, and the actor as id", e, err)
			}
			got = append(got, e.Action)
		}
		if want := []string{"start", "die", "destroy"}; !slices.Equal(got, want) {
			s.Errorf("events %q, want %q", got, want)
		}
	})
}
