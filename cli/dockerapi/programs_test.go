package dockerapi_test

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/container"

	clitest "github.com/skep-project/skep/cli/faketest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// TestTheContainersOfARemovedServiceNeedNoRemoval sends the requests with which Terraform destroys a service that has a grace period.
func TestTheContainersOfARemovedServiceNeedNoRemoval(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	c := newClient(t, s)
	var first container.InspectResponse
	c.send("GET", "/containers/ping.1/json", "", &first)
	s.Edit(func(s *clitest.Swarm) { s.Services[0].Service.Removing = true })
	c.refused(c.send("POST", "/containers/"+first.ID+"/wait?condition=removed", "", nil), 404, "No such container: "+first.ID)
	c.refused(c.send("DELETE", "/containers/"+first.ID+"?force=1&v=1", "", nil), 404, "No such container: "+first.ID)
}

// TestEventsShowTheWholeLifeOfAContainer reads events as dozzle does, which lists a container until it is destroyed. Scripts read
// the fields status and id.
func TestEventsShowTheWholeLifeOfAContainer(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	task := func(action string, attributes map[string]string) *controlv1.Event {
		return &controlv1.Event{Type: "task", Action: action, Id: clitest.ID("task"), Name: "web.1", Attributes: attributes}
	}
	placed := map[string]string{"node": "dev01"}
	s.EventMessages = []*controlv1.WatchEventsResponse{{Index: 1}, {Index: 2, Last: true, Events: []*controlv1.Event{
		task("create", placed), task("running", placed), task("failed", map[string]string{"node": "dev01", "exitcode": "1"}), task("destroy", placed),
		task("destroy", nil), // without a node, it never had a container
	}}}
	var got []string
	for lines := json.NewDecoder(newClient(t, s).send("GET", "/events", "", nil).Body); lines.More(); {
		var e struct {
			Action, Status, ID string
			Actor              struct{ ID string }
		}
		if err := lines.Decode(&e); err != nil || e.Status != e.Action || e.ID != e.Actor.ID {
			t.Fatalf("%+v, %v; want the action as status, and the actor as id", e, err)
		}
		got = append(got, e.Action)
	}
	if want := []string{"start", "die", "destroy"}; !slices.Equal(got, want) {
		t.Errorf("events %q, want %q", got, want)
	}
	s.Edit(func(s *clitest.Swarm) {
		if !s.EventRequests[0].GetFilter().GetAll() {
			t.Error("the request lacks the filter all, without which the managers send no deletions of tasks")
		}
	})
}
