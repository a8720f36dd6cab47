package dockerapi

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/testing/protocmp"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestANodeUpdateContainsOnlyChanges(t *testing.T) {
	t.Parallel()
	old := &modelv1.NodeSpec{
		Role: modelv1.Role_ROLE_WORKER, Availability: modelv1.Availability_AVAILABILITY_ACTIVE,
		Labels: map[string]string{"old": "1", "kept": "1", "changed": "1"},
	}
	want := swarm.NodeSpec{
		Annotations: swarm.Annotations{Labels: map[string]string{"kept": "1", "changed": "2", "empty": ""}},
		Role:        swarm.NodeRoleManager, Availability: swarm.NodeAvailabilityActive,
	}
	got, err := nodeChanges(old, want)
	if err != nil {
		t.Fatal(err)
	}
	expected := &controlv1.UpdateNodeRequest{
		Role: modelv1.Role_ROLE_MANAGER.Enum(), LabelsRm: []string{"old"}, LabelsAdd: map[string]string{"changed": "2", "empty": ""},
	}
	if diff := cmp.Diff(expected, got, protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
}

func TestANodeHasItsGenericResources(t *testing.T) {
	t.Parallel()
	v := &controlv1.NodeView{Node: &modelv1.Node{Description: &modelv1.NodeDescription{
		Resources: &modelv1.Resources{NanoCpus: 2e9, Generic: map[string]int64{"ssd": 1, "gpu": 2}}}}}
	want := swarm.Resources{NanoCPUs: 2e9, GenericResources: []swarm.GenericResource{
		{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: "gpu", Value: 2}},
		{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: "ssd", Value: 1}},
	}}
	if diff := cmp.Diff(want, dockerNode(v, trust{}).Description.Resources); diff != "" {
		t.Errorf("resources (-want +got):\n%s", diff)
	}
}

func TestARepeatedDrainReachesTheManagersWithoutADeadline(t *testing.T) {
	t.Parallel()
	old := &modelv1.NodeSpec{Availability: modelv1.Availability_AVAILABILITY_DRAIN}
	for name, want := range map[string]*controlv1.UpdateNodeRequest{
		"":    {Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum()},
		"box": {Name: new("box")},
	} {
		got, err := nodeChanges(old, swarm.NodeSpec{Annotations: swarm.Annotations{Name: name}, Availability: swarm.NodeAvailabilityDrain})
		if diff := cmp.Diff(want, got, protocmp.Transform()); err != nil || diff != "" {
			t.Errorf("name %q: %v, request (-want +got):\n%s", name, err, diff)
		}
	}
}
