package dockerapi_test

import (
	"fmt"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheDiskUsageHasTheListedContainersAndVolumes(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		addVolumes(s)
		s.AddPing("--replicas 4")
		manager := newClient(s)
		for _, tt := range []struct {
			client      client
			query, want string
		}{
			{manager, "", "4 containers, cache 1 0, dev01/data 2 0, dev02/data 4 0, db 8 0"},
			{manager, "?type=container&type=image", "4 containers"},
			{newFakeNode().atSocket(s.T, modelv1.UserRole_USER_ROLE_VIEWER), "?type=volume", "0 containers, share 4096 1, spare 0 0"},
			{newFakeNode().atSocket(s.T, modelv1.UserRole_USER_ROLE_DISCOVERY), "", "2 containers"},
		} {
			var usage struct {
				Containers []container.Summary
				Volumes    []volume.Volume
			}
			tt.client.send("GET", "/system/df"+tt.query, "", &usage)
			got := fmt.Sprint(len(usage.Containers), " containers")
			for _, v := range usage.Volumes {
				got += fmt.Sprint(", ", v.Name, " ", v.UsageData.Size, v.UsageData.RefCount)
			}
			if got != tt.want {
				s.Errorf("%q: got %q, want %q", tt.query, got, tt.want)
			}
		}
	})
}

func TestTheDiskUsageIsEmptyWhileNoManagerAnswers(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		addVolumes(s)
		s.Fail("ListVolumes", rpc.Errorf(errdefs.ErrUnavailable, "no leader"))
		var usage struct{ Volumes []volume.Volume }
		if newClient(s).send("GET", "/system/df", "", &usage); usage.Volumes == nil || len(usage.Volumes) > 0 {
			s.Errorf("got %v, want an empty list", usage.Volumes)
		}
	})
}
