package teams_test

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (w *world) reportImages(n byte, fault *modelv1.SpareImageFault, keys ...uint64) {
	d := proto.CloneOf(w.Snapshot().Node(swarmtest.Num(n)).GetDescription())
	if d.Images = (&modelv1.ImageInventory{Keys: slices.Sorted(slices.Values(keys))}); fault != nil {
		d.Images.Faults = []*modelv1.SpareImageFault{fault}
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: swarmtest.Num(n).Bytes(), Description: d}}})
}

// setSpareImages updates the swarm. nil is the request of a client that does not know the setting.
func (w *world) setSpareImages(on *bool) {
	w.Helper()
	w.must(w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: id.New().Bytes(), Spec: &modelv1.ClusterSpec{SpareImages: on}}))
}

func TestRegistryLossSaysWhyAServiceHasNoSpareImage(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		const image, lacks = "example.com/web:1", "no other node that could run it has the image"
		w.must(w.service(w.Server, "web", replicas(1), withImage(image), `template {placement {constraints: "node.hostname!=dev03"}}`))
		w.run()
		w.must(w.service(w.Server, "spread", replicas(3)))
		w.must(w.service(w.Server, "bound", replicas(1), onSecondNode))
		w.run()
		want := func(why string) {
			w.Helper()
			w.wantWeaknesses("registry-loss", "web: runs only on dev01, and "+why)
		}
		key := imagekey.For(image, id.ID(w.Snapshot().ServiceByName("web").GetId())).FaultKey()

		want(lacks + " [ctl swarm update --spare-images on]")
		w.setSpareImages(new(true))
		w.setSpareImages(nil)
		want("the nodes have not reported their images [ctl node ls]")
		w.reportImages(3, nil, imagekey.Public(image)) // the constraint excludes this node
		w.reportImages(2, nil)
		w.reportImages(1, nil, imagekey.Public(image))
		want("dev02 has not pulled the spare image yet []")
		w.reportImages(2, &modelv1.SpareImageFault{Key: key, Reason: "refused"})
		want("dev02 cannot pull the spare image: refused []")
		w.reportImages(2, &modelv1.SpareImageFault{Key: key, Reason: "no room", NoRoom: true})
		want("dev02 has no room; free disk space there [ctl node inspect dev02]")
		w.reportImages(1, nil, imagekey.Loaded(image, "sha256:aa")...)
		want(lacks + ", which was loaded from an archive [ctl image load --node dev02 FILE]")

		w.reportImages(2, nil, imagekey.Loaded(image, "sha256:aa")...)
		w.setSpareImages(new(false))
		w.wantWeaknesses("registry-loss", "")
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: swarmtest.Num(2).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN},
		}}})
		want("dev02, which has the image, is not connected [ctl node ls]")
	})
}

func TestUsersDoNotSeeTheInventoryOfANode(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.reportImages(1, nil, 1)
	resp, err := w.ListNodes(w.Ctx(), &controlv1.ListNodesRequest{})
	w.must(resp, err)
	if d := resp.GetNodes()[0].GetNode().GetDescription(); d.GetHostname() != "dev01" || d.GetImages() != nil {
		t.Errorf("got %v, want dev01 without its images", d)
	}
}
