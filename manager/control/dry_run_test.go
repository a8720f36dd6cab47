package control

import (
	"slices"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func networkCreation(spec *modelv1.NetworkSpec) *controlv1.TrialChange {
	return &controlv1.TrialChange{Request: &controlv1.TrialChange_CreateNetwork{CreateNetwork: &controlv1.CreateNetworkRequest{Spec: spec}}}
}

func secretCreation(name string, size uint32) *controlv1.TrialChange {
	f := &controlv1.TrialFile{Kind: modelv1.FileKind_FILE_KIND_SECRET, Spec: &modelv1.FileSpec{Name: name}, Size: size}
	return &controlv1.TrialChange{Request: &controlv1.TrialChange_CreateFile{CreateFile: f}}
}

func TestEachChangeOfADryRunSeesThoseBeforeIt(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	w.Create(publishing("pruned", "80:80"))
	w.Create(publishing("moved", "81:80"))
	app := publishing("app", "80:80", "81:81")
	app.Template, app.Networks = withSecrets("key"), []*controlv1.NetworkRef{{Ref: "front"}}
	changes := []*controlv1.TrialChange{
		networkCreation(&modelv1.NetworkSpec{Name: "front"}), secretCreation("key", 1),
		{Request: &controlv1.TrialChange_RemoveService{RemoveService: &controlv1.RemoveServiceRequest{Ref: "pruned"}}},
		w.Edit("moved", func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports = nil }),
		swarmtest.Creation(app),
	}
	w.WantDryRun(changes)
	w.WantDryRun(changes[1:], "3 : network front not found")
	w.WantDryRun(slices.Delete(changes, 2, 3), "3 ports: service app: port 80 is already published by service pruned; choose another port")
}

func TestADryRunNamesEachRefusalButNotItsConsequences(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	if err := w.SetNetworks(&modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}); err != nil {
		t.Fatal(err)
	}
	w.Network("back", "172.16.0.0/16")
	inRefused := web()
	inRefused.Networks = []*controlv1.NetworkRef{{Ref: "shop_a"}}
	w.WantDryRun([]*controlv1.TrialChange{
		networkCreation(&modelv1.NetworkSpec{Name: "shop_a", Subnets: []string{"172.16.4.0/24"}}),
		networkCreation(&modelv1.NetworkSpec{Name: "shop_b", Subnets: []string{"10.7.0.0/16"}}),
		networkCreation(&modelv1.NetworkSpec{Name: "shop_c", Subnets: []string{"10.7.4.0/24"}}),
		networkCreation(&modelv1.NetworkSpec{Name: "shop_d", Options: map[string]string{"encrypted": "true"}}),
		secretCreation("large", maxFilesBytes), secretCreation("more", 1),
		swarmtest.Creation(inRefused), swarmtest.Creation(publishing("ssh", "22:22")), {},
	},
		"0 : network shop_a: subnet 172.16.4.0/24 overlaps with network back (172.16.0.0/16); choose another subnet",
		"2 : network shop_c: subnet 10.7.4.0/24 overlaps with network shop_b", "3 : network shop_d: option encrypted", "5 : ",
		"7 ports: service ssh: port 22: operators would lose", "8 : dry run: this version does not know")
}

func TestADryRunHasALimit(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	_, err := w.TryChanges(w.Ctx(), &controlv1.TryChangesRequest{Changes: make([]*controlv1.TrialChange, maxDryRunChanges+1)})
	w.WantRefusal(err, errdefs.IsResourceExhausted, "at most 10000", "")
}

func TestADryRunUsesNoStoredPassword(t *testing.T) {
	t.Parallel()
	w := shareWorld(t)
	x := id.Of(w.View("web").GetService().GetId())
	optionsIn := func(snap *store.Snapshot) string {
		return snap.Revision(x, snap.Service(x).GetTarget()).GetTemplate().GetContainer().GetMounts()[0].GetVolumeOptions()["o"]
	}
	stored := optionsIn(w.Snapshot())
	for _, sent := range []string{stored, volumespec.HidePasswords(stored)} {
		change := w.Edit("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Mounts[0].VolumeOptions["o"] = sent })
		after, err := (&dryRun{snap: w.Snapshot(), volumes: w.NewDryRun()}).try(w.Ctx(), change, imageAnswer{})
		if err != nil || optionsIn(after) == stored {
			t.Errorf("options %q: error %v, or the dry run has the stored password", sent, err)
		}
	}
}
