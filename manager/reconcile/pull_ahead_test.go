package reconcile

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var nextImage = "registry.test/app:2@sha256:" + strings.Repeat("2", 64)

// beginUpdate runs a task of service 1 on each node, and starts an update that stays at its first task. Spare images are off.
func (tc *testCluster) beginUpdate(f *fakeAgents, nodes int, template *modelv1.TaskTemplate) {
	tc.listImages(nodes, false)
	tc.create(1, uint64(nodes), nil)
	f.settleFor(time.Minute)
	f.hang = ofRevision(2)
	tc.edit(1, template, nil)
	f.settleFor(time.Second)
}

func withImage(image string) *modelv1.TaskTemplate {
	return &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: image}}
}

func TestTheNodesOfAnUpdatePullAheadAFewAtATime(t *testing.T) {
	const nodes = maxPullsAhead + 3
	runCluster(t, nodes, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.beginUpdate(f, nodes, withImage(nextImage))
		want := func(when string, pulling, keeping int, still []int) []int {
			t.Helper()
			pull, keep := tc.spareNodes()
			if len(pull) != pulling || len(keep) != keeping || slices.ContainsFunc(still, func(n int) bool { return !slices.Contains(pull, n) }) {
				t.Fatalf("%s: nodes %v pull and %v keep the image, want %d with %v, and %d", when, pull, keep, pulling, still, keeping)
			}
			return pull
		}
		fail := func(n int, noRoom bool) {
			tc.describe(n, func(d *modelv1.NodeDescription) {
				d.Images.Faults = []*modelv1.SpareImageFault{{Key: imagekey.For(nextImage, serviceID(1)).FaultKey(), NoRoom: noRoom}}
			})
		}
		first := want("at first", maxPullsAhead, 0, nil)
		fail(first[0], false)
		want("after an error of the registry", maxPullsAhead, 0, first)
		fail(first[1], true)
		want("after a node has reported a full disk", maxPullsAhead+1, 0, first)
		tc.giveKeys(first[2], imagekey.Public(nextImage))
		want("after a node has the image", maxPullsAhead+1, 1, first[3:])
		f.hang = nil
		f.settleFor(5 * time.Minute)
		want("after the update", 0, 0, nil)
	})
}

func TestAnUpdateWhosePullsFailDoesNotHoldUpALaterOne(t *testing.T) {
	const nodes = 2 * maxPullsAhead
	runCluster(t, nodes, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(2, nodes, nil)
		tc.beginUpdate(f, nodes, withImage(nextImage))
		tc.edit(2, withImage(nextImage), nil)
		f.settleFor(time.Second)
		failing, _ := tc.spareNodes()
		for _, n := range failing {
			tc.describe(n, func(d *modelv1.NodeDescription) {
				d.Images.Faults = []*modelv1.SpareImageFault{{Key: imagekey.For(nextImage, serviceID(1)).FaultKey()}}
			})
		}
		asked := map[id.ID]bool{}
		for range 2 { // further nodes begin when the first ones have the image
			for _, u := range upcomingImages(tc.store.Snapshot()) {
				if u.service == serviceID(2) && u.pull {
					asked[u.node] = true
					tc.describe(int(u.node[15]), func(d *modelv1.NodeDescription) { d.Images.Keys = []uint64{imagekey.Private(nextImage, u.service)} })
				}
			}
		}
		if len(asked) <= maxPullsAhead {
			t.Errorf("%d nodes have pulled for the later update, want more than the %d that fail for the first one", len(asked), maxPullsAhead)
		}
	})
}

func TestOnlyANodeThatWillRunTheImagePullsAhead(t *testing.T) {
	t.Parallel()
	elsewhere := withImage(nextImage)
	elsewhere.Placement = &modelv1.Placement{Constraints: []string{"node.id!=" + nodeID(1).String()}}
	for name, c := range map[string]struct {
		template *modelv1.TaskTemplate
		then     func(*testCluster)
		want     []int
	}{
		"all nodes":                 {withImage(nextImage), nil, []int{0, 1, 2}},
		"an image without a digest": {withImage("registry.test/app:2"), nil, nil},
		"a new constraint":          {elsewhere, nil, []int{0, 2}},
		"a paused update": {withImage(nextImage), func(tc *testCluster) {
			tc.edit(1, nil, func(s *modelv1.Service) { s.Update.State = modelv1.UpdateState_UPDATE_STATE_PAUSED })
		}, nil},
		"an image that is not trusted": {withImage(nextImage), func(tc *testCluster) {
			tc.changeCluster(func(c *modelv1.Cluster) { c.ImageTrust = &modelv1.ImageTrust{Enforce: true} })
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				if tc.beginUpdate(f, 3, c.template); c.then != nil {
					c.then(tc)
				}
				if got, _ := tc.spareNodes(); !slices.Equal(got, c.want) {
					t.Errorf("nodes %v pull, want %v", got, c.want)
				}
			})
		})
	}
}

func TestASpareImageIsUnpackedEarlyOnlyInASwarmWithoutRules(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.beginUpdate(f, 2, withImage(nextImage))
		early := func() bool { return SpareImages(tc.store.Snapshot())[nodeID(0)].GetImages()[0].GetUnpacksEarly() }
		without := early()
		tc.changeCluster(func(c *modelv1.Cluster) {
			c.ImageTrust = &modelv1.ImageTrust{Rules: []*modelv1.ImageRule{{Pattern: "*"}}}
		})
		if with := early(); !without || with {
			t.Errorf("early without rules: %t, with a rule: %t; want only the first", without, with)
		}
	})
}

func TestAFewLargeLoginsFillTheListOfANode(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.listImages(1, false)
		f.hang = ofRevision(2)
		for n := 1; n <= 3; n++ {
			tc.create(n, 1, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
				s.RegistryAuths = []*modelv1.RegistryAuth{{Registry: "registry.test", Password: make([]byte, maxSpareBytes*2/5)}}
			})
			f.settleFor(time.Minute)
			tc.edit(n, withImage(nextImage), nil)
		}
		f.settleFor(time.Second)
		if list := SpareImages(tc.store.Snapshot())[nodeID(0)]; len(list.GetImages()) != 2 || proto.Size(list) > maxSpareBytes {
			t.Errorf("the list has %d images in %d bytes, want 2 in at most %d", len(list.GetImages()), proto.Size(list), maxSpareBytes)
		}
	})
}
