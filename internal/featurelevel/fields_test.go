package featurelevel

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestARequestNeedsTheLevelsThatItsFieldsDeclare(t *testing.T) {
	t.Parallel()
	cluster := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_CLUSTER}
	withContainer := func(c *modelv1.ContainerSpec) proto.Message {
		return &controlv1.CreateServiceRequest{Template: &modelv1.TaskTemplate{Container: c}}
	}
	for name, tt := range map[string]struct {
		request proto.Message
		want    []string
	}{
		"no settings":            {&controlv1.UpdateClusterRequest{Spec: &modelv1.ClusterSpec{Lease: 1}}, nil},
		"the highest is first":   {&controlv1.UpdateClusterRequest{Spec: &modelv1.ClusterSpec{AutoBalance: true, RootRotation: 1}}, []string{"4 a schedule for root rotations", "2 automatic balancing"}},
		"a path without a title": {withContainer(&modelv1.ContainerSpec{Init: true}), []string{"2 the setting template.container.init"}},
		"a value of an enum":     {withContainer(&modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{}, cluster, cluster}}), []string{"5 a cluster volume"}},
		"a part of a text":       {withContainer(&modelv1.ContainerSpec{CapAdd: []string{"all"}}), []string{"2 adding all capabilities"}},
		"an ignorable field":     {&controlv1.UpdateNodeRequest{Deadline: new(int64(1))}, nil},
		"an optional zero":       {&modelv1.Limits{Swappiness: new(uint32)}, []string{"2 the setting swappiness"}},
		"a reset to defaults":    {&modelv1.ClusterSpec{ServiceCerts: &modelv1.ServiceCertSettings{}}, []string{"4 a setting for the certificates of services"}},
		"the network of hosts":   {&controlv1.CreateServiceRequest{Networks: []*controlv1.NetworkRef{{Ref: "Host"}}}, nil},
		"another network":        {&controlv1.CreateServiceRequest{Networks: []*controlv1.NetworkRef{{Ref: "host"}, {Ref: "front"}}}, []string{"2 a network"}},
		"the default mode":       {&modelv1.ServiceSpec{EndpointMode: modelv1.EndpointMode_ENDPOINT_MODE_VIP}, nil},
	} {
		var got []string
		for _, need := range Needs(tt.request) {
			got = append(got, fmt.Sprint(need.Level, " ", need.Title))
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
