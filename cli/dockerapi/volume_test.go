package dockerapi_test

import (
	"slices"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// atManager returns a client of a socket of dev01 with the role admin.
func atManager(s *clitest.Swarm, edits ...func(*dockerapi.Config)) client {
	s.Helper()
	n := newFakeNode()
	n.id, n.role, n.socket = swarmtest.Num(1), modelv1.Role_ROLE_MANAGER, modelv1.UserRole_USER_ROLE_ADMIN
	return newClient(s, append(edits, func(cfg *dockerapi.Config) {
		cfg.Node, cfg.Role = n, n.socket
	})...)
}

// addVolumes gives dev01 the volumes cache and data, and dev02 data and db.
func addVolumes(s *clitest.Swarm) {
	s.AddVolume(1, &modelv1.NodeVolume{Name: "cache", Size: 1})
	s.AddVolume(1, &modelv1.NodeVolume{Name: "data", Size: 2})
	s.AddVolume(2, &modelv1.NodeVolume{Name: "data", Size: 4})
	s.AddVolume(2, &modelv1.NodeVolume{Name: "db", Size: 8})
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
	inSwarm(t, func(s *clitest.Swarm) {
		addVolumes(s)
		c := atManager(s)
		exact := swarmtest.Num(2).String() + "/db"
		for _, path := range []string{"/volumes/db", "/volumes/db?force=1"} {
			c.refused(c.send("DELETE", path, "", nil), 409, "its data is on node dev02, not on the node of this socket\nhint: to delete the data there: docker volume rm "+exact)
		}
		c.refused(c.send("DELETE", "/volumes/data", "", nil), 400, "ambiguous")
		c.hasVolumes("", "cache", "dev01/data", "dev02/data", "db")
		for _, ref := range []string{"cache", exact, "dev02/data", "nothing?force=1"} {
			c.removesVolume(ref)
		}
		c.hasVolumes("", "data")
	})
}

func TestAVolumeIsListedWithTheIDOfANodeWhoseNameIsNotPlain(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		addVolumes(s)
		for _, name := range []string{"self", "a b;c", "dev01/x"} {
			s.Describe(2, func(d *modelv1.NodeDescription) { d.Hostname = name })
			newClient(s).hasVolumes("", "cache", "dev01/data", swarmtest.Num(2).String()+"/data", "db")
		}
	})
}

func TestTheRemovalOfAVolumeOfARemovedNodeNamesTheEndOfItsPin(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.PutVolume(90, "db", 4, false)
		if _, err := s.ReportCompromised("dev04", true); err != nil { // "node rm" refuses a node with data
			s.Fatal(err)
		}
		s.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindNode, Key: swarmtest.Num(4).Bytes()}}})
		c := atManager(s)
		c.refused(c.send("DELETE", "/volumes/db", "", nil), 400, "its node was removed from the swarm\nhint: if its data is lost for good, end the pin: ctl volume unpin db")
	})
}

func TestOutsideOfADaemonAPlainNameRemovesTheVolumeOfAnyNode(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		addVolumes(s)
		c := newClient(s)
		c.removesVolume("db")
		c.hasVolumes("", "cache", "dev01/data", "dev02/data")
	})
}

func TestASocketWithItsOwnVolumesReachesNoOthers(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		addVolumes(s)
		c := atManager(s, func(cfg *dockerapi.Config) { cfg.OwnVolumes = true })
		c.hasVolumes("", "cache", "data")
		var data volume.Volume
		if c.send("GET", "/volumes/data", "", &data); data.Status["Node"] != "dev01" {
			s.Errorf("got %+v, want the volume of dev01", data)
		}
		for _, method := range []string{"GET", "DELETE"} {
			for _, ref := range []string{"db", "dev02/db", "dev02/data"} {
				c.refused(c.send(method, "/volumes/"+ref, "", nil), 404, "not found")
			}
		}
		c.removesVolume("data")
		var pruned volume.PruneReport
		if c.send("POST", "/volumes/prune?filters="+escape(`{"all":["1"]}`), "", &pruned); !slices.Equal(pruned.VolumesDeleted, []string{"cache"}) {
			s.Errorf("pruned %q, want cache", pruned.VolumesDeleted)
		}
		if !slices.Equal(s.Volumes(), []string{"dev02/data", "dev02/db"}) {
			s.Errorf("the swarm has %v, want both volumes of dev02", s.Volumes())
		}
	})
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
	inSwarm(t, func(s *clitest.Swarm) {
		addVolumes(s)
		var pruned volume.PruneReport
		newClient(s).send("POST", "/volumes/prune?filters="+escape(`{"all":["1"]}`), "", &pruned)
		if want := []string{"dev01/cache", "dev01/data", "dev02/data", "dev02/db"}; !slices.Equal(pruned.VolumesDeleted, want) {
			s.Errorf("got %q, want %q", pruned.VolumesDeleted, want)
		}
	})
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
