package dockerapi_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/volume"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/cli/dockerapi"
	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// firstManager resolves the node "self" to dev01, which the simulated swarm does not do in filters and volumes.
type firstManager struct {
	controlv1.ControlClient
	id id.ID
}

func (m firstManager) ListVolumes(ctx context.Context, req *controlv1.ListVolumesRequest, _ ...grpc.CallOption) (*controlv1.ListVolumesResponse, error) {
	if slices.Equal(req.GetFilter().GetNodes(), []string{"self"}) {
		req.Filter.Nodes = []string{"dev01"}
	}
	return m.ControlClient.ListVolumes(ctx, req)
}

func (m firstManager) ListTasks(ctx context.Context, req *controlv1.ListTasksRequest, _ ...grpc.CallOption) (*controlv1.ListTasksResponse, error) {
	if slices.Equal(req.GetFilter().GetNodes(), []string{"self"}) {
		req.Filter.Nodes = []string{m.id.String()}
	}
	return m.ControlClient.ListTasks(ctx, req)
}

func (m firstManager) GetVolume(ctx context.Context, req *controlv1.GetVolumeRequest, _ ...grpc.CallOption) (*controlv1.GetVolumeResponse, error) {
	req.Ref = strings.Replace(req.GetRef(), "self/", "dev01/", 1)
	return m.ControlClient.GetVolume(ctx, req)
}

// atManager returns a client of a socket of dev01 with the role admin.
func atManager(t *testing.T, s *clitest.Swarm, edits ...func(*dockerapi.Config)) client {
	t.Helper()
	n := newFakeNode()
	n.id, n.role, n.socket = id.ID(clitest.ID("dev01")), modelv1.Role_ROLE_MANAGER, modelv1.UserRole_USER_ROLE_ADMIN
	return newClient(t, s, append(edits, func(cfg *dockerapi.Config) {
		cfg.Control, cfg.Node, cfg.Role = firstManager{cfg.Control, n.id}, n, n.socket
	})...)
}

// withVolumes returns a swarm in which dev01 has the volumes cache and data, and dev02 has data and db.
func withVolumes() *clitest.Swarm {
	s := clitest.ThreeManagers()
	s.AddVolume(0, "cache", 1)
	s.AddVolume(0, "data", 2)
	s.AddVolume(1, "data", 4)
	s.AddVolume(1, "db", 8)
	return s
}

// hasVolumes checks the names that a request for the list of volumes returns.
func (c client) hasVolumes(query string, want ...string) {
	c.Helper()
	var listed volume.ListResponse
	c.send("GET", "/volumes"+query, "", &listed)
	var got []string
	for _, v := range listed.Volumes {
		got = append(got, v.Name)
	}
	if !slices.Equal(got, want) {
		c.Errorf("volumes%s: got %q, want %q", query, got, want)
	}
}

func (c client) removesVolume(ref string) {
	c.Helper()
	if w := c.send("DELETE", "/volumes/"+ref, "", nil); w.Code != 204 {
		c.Errorf("remove volume %s: %d %s", ref, w.Code, w.Body)
	}
}

func TestASocketRemovesTheVolumeOfAnotherNodeOnlyWithItsNode(t *testing.T) {
	t.Parallel()
	c := atManager(t, withVolumes())
	exact := id.ID(clitest.ID("dev02")).String() + "/db"
	for _, path := range []string{"/volumes/db", "/volumes/db?force=1"} {
		c.refused(c.send("DELETE", path, "", nil), 409, "its data is on node dev02, not on the node of this socket\nhint: to delete the data there: docker volume rm "+exact)
	}
	c.refused(c.send("DELETE", "/volumes/data", "", nil), 400, "ambiguous")
	c.hasVolumes("", "cache", "dev01/data", "dev02/data", "db")
	for _, ref := range []string{"cache", exact, "dev02/data", "nothing?force=1"} {
		c.removesVolume(ref)
	}
	c.hasVolumes("", "data")
}

func TestAVolumeIsListedWithTheIDOfANodeWhoseNameIsNotPlain(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"self", "a b;c", "dev01/x"} {
		s := withVolumes()
		s.Volumes[2].NodeName = name
		newClient(t, s).hasVolumes("", "cache", "dev01/data", id.ID(clitest.ID("dev02")).String()+"/data", "db")
	}
}

func TestTheRemovalOfAVolumeOfARemovedNodeNamesTheEndOfItsPin(t *testing.T) {
	t.Parallel()
	s := withVolumes()
	s.Volumes[3].Pinned, s.Volumes[3].Fault = true, "its node was removed from the swarm"
	c := atManager(t, s)
	c.refused(c.send("DELETE", "/volumes/db", "", nil), 400, "its node was removed from the swarm\nhint: if its data is lost for good, end the pin: ctl volume unpin db")
}

func TestOutsideOfADaemonAPlainNameRemovesTheVolumeOfAnyNode(t *testing.T) {
	t.Parallel()
	c := newClient(t, withVolumes())
	c.removesVolume("db")
	c.hasVolumes("", "cache", "dev01/data", "dev02/data")
}

func TestASocketWithItsOwnVolumesReachesNoOthers(t *testing.T) {
	t.Parallel()
	s := withVolumes()
	c := atManager(t, s, func(cfg *dockerapi.Config) { cfg.OwnVolumes = true })
	c.hasVolumes("", "cache", "data")
	var data volume.Volume
	if c.send("GET", "/volumes/data", "", &data); data.Status["Node"] != "dev01" {
		t.Errorf("got %+v, want the volume of dev01", data)
	}
	for _, method := range []string{"GET", "DELETE"} {
		for _, ref := range []string{"db", "dev02/db", "dev02/data"} {
			c.refused(c.send(method, "/volumes/"+ref, "", nil), 404, "not found")
		}
	}
	c.removesVolume("data")
	var pruned volume.PruneReport
	if c.send("POST", "/volumes/prune?filters="+escape(`{"all":["1"]}`), "", &pruned); !slices.Equal(pruned.VolumesDeleted, []string{"cache"}) {
		t.Errorf("pruned %q, want cache", pruned.VolumesDeleted)
	}
	if len(s.Volumes) != 2 || s.Volumes[0].GetNodeName() != "dev02" || s.Volumes[1].GetNodeName() != "dev02" {
		t.Errorf("the swarm has %v, want both volumes of dev02", s.Volumes)
	}
}

func TestAWorkerShowsItsVolumesAndRemovesNone(t *testing.T) {
	t.Parallel()
	n := newFakeNode()
	c := n.atSocket(t, modelv1.UserRole_USER_ROLE_ADMIN)
	c.hasVolumes("", "share", "spare")
	c.hasVolumes("?filters="+escape(`{"dangling":["true"]}`), "spare")
	var share volume.Volume
	if c.send("GET", "/volumes/share", "", &share); share.Name != "share" || share.Status["Node"] != "w1" {
		t.Errorf("got %+v, want share of w1", share)
	}
	c.refused(c.send("GET", "/volumes/shar", "", nil), 404, "volume shar not found")
	c.refused(c.send("DELETE", "/volumes/spare", "", nil), 503, "hint: on a manager: ctl volume rm "+n.id.String()+"/spare")
}

func TestPrunedVolumesAreNamedWithTheirNodes(t *testing.T) {
	t.Parallel()
	var pruned volume.PruneReport
	newClient(t, withVolumes()).send("POST", "/volumes/prune?filters="+escape(`{"all":["1"]}`), "", &pruned)
	if want := []string{"dev01/cache", "dev01/data", "dev02/data", "dev02/db"}; !slices.Equal(pruned.VolumesDeleted, want) {
		t.Errorf("got %q, want %q", pruned.VolumesDeleted, want)
	}
}

func TestContainersAreFoundByTheListedNameOfAVolume(t *testing.T) {
	t.Parallel()
	c := newFakeNode().atSocket(t, modelv1.UserRole_USER_ROLE_VIEWER)
	for name, want := range map[string]int{"share": 1, "w1/share": 1, "w2/share": 0} {
		var got []container.Summary
		if c.send("GET", "/containers/json?filters="+escape(`{"volume":["`+name+`"]}`), "", &got); len(got) != want {
			t.Errorf("%s: %d containers, want %d", name, len(got), want)
		}
	}
}
