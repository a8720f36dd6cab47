package featurelevel

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestARequestNeedsOnlyLevelsAboveTheFloor(t *testing.T) {
	t.Parallel()
	shared := &modelv1.Mount{VolumeOptions: map[string]string{"sharing": "all"}}
	template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{}, shared, shared}}}
	for name, tt := range map[string]struct {
		request proto.Message
		skip    []proto.Message
		want    []Need
	}{
		"a setting of the floor": {request: &controlv1.UpdateServiceRequest{Canaries: 1}},
		"a part of a text":       {request: &controlv1.CreateServiceRequest{Template: template}, want: []Need{{Seventh, "the volume option sharing"}}},
		"a skipped message":      {request: &controlv1.CreateServiceRequest{Template: template}, skip: []proto.Message{template}},
		"an ignorable field":     {request: &controlv1.CreateServiceRequest{Stack: &controlv1.StackContext{Services: []*controlv1.PlannedService{{Template: template}}}}},
	} {
		if got := Needs(tt.request, tt.skip...); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}
