package control

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// usedBy returns the names of the networks on which a service holds the claim, sorted.
func (w *world) usedBy(service id.ID) string {
	var names []string
	for c := range w.snapshot().ClaimsOwnedBy(service) {
		if c.GetKind() == store.InUse(store.KindNetwork) {
			x, err := id.Parse(c.GetKey()[:len(id.ID{}.String())])
			if err != nil {
				w.Fatal(err)
			}
			names = append(names, w.snapshot().Network(x).GetSpec().GetName())
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func TestAServiceHoldsTheNetworksOfItsRevisions(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	for _, name := range []string{"a", "b", "c"} {
		w.Network(name)
	}
	req := web()
	req.Networks = refs("a=www,web.internal,www")
	x := w.Create(req)
	if m := w.View("web").GetTemplate().GetNetworks(); len(m) != 1 || strings.Join(m[0].GetAliases(), " ") != "www web.internal" {
		t.Errorf("networks %v, want network a with two aliases", m)
	}
	if got := w.View("web").GetNetworks(); len(got) != 1 || got[0].GetName() != "a" || strings.Join(got[0].GetSubnets(), " ") != "10.0.0.0/24" {
		t.Errorf("networks of the view %v, want a with its subnet", got)
	}
	// finish completes the update of the service, as the reconcile loop does.
	finish := func() {
		svc := proto.CloneOf(w.snapshot().Service(x))
		svc.Current, svc.Update.State = svc.GetTarget(), modelv1.UpdateState_UPDATE_STATE_COMPLETED
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
	}
	networks := func(remove string, add ...string) func() error {
		return func() error {
			return w.Update("web", func(r *controlv1.UpdateServiceRequest) {
				r.NetworksRm, r.NetworksAdd = strings.Fields(remove), refs(add...)
				r.Template = nil
			})
		}
	}
	rollBack := func() error {
		_, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: "web", Rollback: true})
		return err
	}
	for _, tt := range []struct {
		what string
		do   func() error
		want string
	}{
		{"created in a", func() error { return nil }, "a"},
		{"b instead of a", networks("a", "b"), "a b"},
		{"b and c instead of a, before the update has finished", networks("b host", "c", "b"), "a b c"},
		{"rolled back", rollBack, "a b c"},
		{"only c", func() error { finish(); return networks("a", "c")() }, "a c"},
		{"the next update", func() error { finish(); return networks("")() }, "a c"},
		{"another image", func() error {
			return w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Image = "alpine:9" })
		}, "c"},
		{"the network of the host", func() error { finish(); return networks("c", "Host")() }, "c"},
		{"and the next update", func() error {
			finish()
			return w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Force++ })
		}, ""},
	} {
		if err := tt.do(); err != nil {
			t.Fatalf("%s: %v", tt.what, err)
		}
		if diff := cmp.Diff(tt.want, w.usedBy(x)); diff != "" {
			t.Errorf("%s: networks in use (-want +got):\n%s", tt.what, diff)
		}
	}
}

// TestAnUpdateWarnsOfANetworkThatItCannotRemove: the operator probably meant another one.
func TestAnUpdateWarnsOfANetworkThatItCannotRemove(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	back := w.Network("back")
	w.Network("front")
	req := web()
	req.Networks = refs("front")
	w.Create(req)
	for _, tt := range []struct{ remove, want string }{
		{"back", "service web was not connected to network back"}, {back.String(), "service web was not connected to network back"}, {"host", ""}, {"front", ""},
	} {
		svc := w.View("web").GetService()
		resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
			RequestId: newRequestID(), Ref: "web", Version: svc.GetMeta().GetVersion(), Spec: svc.GetSpec(), NetworksRm: []string{tt.remove},
		})
		if got := strings.Join(resp.GetWarnings(), "; "); err != nil || got != tt.want {
			t.Errorf("removal of %s: warnings %q, %v; want %q", tt.remove, got, err, tt.want)
		}
	}
}

func TestANetworkInUseIsNotRemoved(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	x := w.Network("front")
	services := map[string]id.ID{}
	for _, name := range []string{"web", "api"} {
		req := web()
		req.Spec.Name, req.Networks = name, refs("front")
		services[name] = w.Create(req)
	}
	w.WantRefusal(w.removeNetwork("front"), errdefs.IsFailedPrecondition, "network front is in use by services api, web", "ctl service update --network-rm front api")
	if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "api"}); err != nil {
		t.Fatal(err)
	}
	w.WantRefusal(w.removeNetwork("front"), errdefs.IsFailedPrecondition, "network front is in use by service web", "--network-rm front web")

	svc := proto.CloneOf(w.snapshot().Service(services["web"]))
	put := func(current, previous, target uint64) {
		svc.Current, svc.Previous, svc.Target, svc.LastRevision = current, previous, target, 2
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: proto.CloneOf(svc)}})
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: svc.GetId(), Number: 2, Template: &modelv1.TaskTemplate{}}}})
	put(2, 1, 2)
	w.WantRefusal(w.removeNetwork("front"), errdefs.IsFailedPrecondition, "network front is in use by the previous revision of service web, which a rollback restores", "ctl service update --force web")
	put(2, 0, 2) // after a rollback that the reconcile loop started
	if err := w.removeNetwork("front"); err != nil {
		t.Fatal(err)
	}
	if got := w.usedBy(services["web"]); got != "" {
		t.Errorf("web still holds %s", got)
	}
	if n := w.snapshot().Network(x); !n.GetRemoving() {
		t.Errorf("network = %v, want it being removed until the tasks of api have ended", n)
	}
	if err := w.removeNetwork(x.String()); err != nil {
		t.Errorf("a second removal: %v, want no error", err)
	}
	w.WantRefusal(w.removeNetwork("front"), errdefs.IsNotFound, "network front not found", "")
	w.WantRefusal(w.removeNetwork("host"), errdefs.IsFailedPrecondition, "network host cannot be removed", "")
}

// TestANetworkIsNotAddedWhileItIsRemoved removes the network after the request has read it.
func TestANetworkIsNotAddedWhileItIsRemoved(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	x := w.Network("front")
	w.Raft.Before = func([]byte) error {
		w.Raft.Before = nil
		n := proto.CloneOf(w.snapshot().Network(x))
		n.Removing = true
		return w.Raft.Do(&logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: n}},
			&logv1.Operation{Op: &logv1.Operation_Release{Release: &modelv1.Claim{Kind: store.ClaimNetworkName, Key: "front", Owner: x.Bytes()}}})
	}
	req := web()
	req.Networks = refs("front")
	_, err := w.CreateService(w.Ctx(), req)
	w.WantRefusal(err, errdefs.IsNotFound, "network front not found", "")
}

// TestANetworkIsNotRemovedWhileAServiceIsAdded creates the service after the request has read the
// services.
func TestANetworkIsNotRemovedWhileAServiceIsAdded(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	x := w.Network("front")
	w.Raft.Before = func([]byte) error {
		w.Raft.Before = nil
		req := web()
		req.Networks = refs("front")
		w.Create(req)
		return nil
	}
	w.WantRefusal(w.removeNetwork("front"), errdefs.IsFailedPrecondition, "network front is in use by service web", "--network-rm front web")
	if w.snapshot().Network(x).GetRemoving() {
		t.Error("the network is being removed although a new service uses it")
	}
}
