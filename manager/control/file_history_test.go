package control

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (w *world) forgetDeployment(x id.ID) {
	w.Helper()
	if _, err := w.DB.Update(w.Context(), nil, func(tx *store.Tx) error { return tx.Delete(store.KindDeployment, x.Bytes()) }); err != nil {
		w.Fatal(err)
	}
}

// newHistoryWorld returns a swarm with the config conf, and the id of a deployment that keeps it. No service uses the config.
func newHistoryWorld(t *testing.T) (*world, id.ID) {
	t.Helper()
	w := newFileWorld(t)
	if _, err := w.CreateConfig(w.Ctx(), &controlv1.CreateConfigRequest{RequestId: newRequestID(), Spec: &modelv1.FileSpec{Name: "conf"}, Data: []byte("a")}); err != nil {
		t.Fatal(err)
	}
	return w, w.KeepInHistory("shop", 1, w.conf())
}

func TestAConfigThatOnlyHistoryKeepsCanBeRemoved(t *testing.T) {
	t.Parallel()
	w, first := newHistoryWorld(t)
	second, conf := w.KeepInHistory("shop", 2, w.conf()), id.Of(w.conf().GetId())
	if got, err := w.GetConfig(w.Ctx(), &controlv1.GetConfigRequest{Ref: "conf"}); err != nil || len(got.GetUsers()) > 0 {
		t.Errorf("got %v, %v; want a config without users", got, err)
	}
	resp, err := w.RemoveConfig(w.Ctx(), &controlv1.RemoveConfigRequest{RequestId: newRequestID(), Ref: "conf"})
	if err != nil || len(resp.GetWarnings()) != 1 || !strings.Contains(resp.GetWarnings()[0], "kept for a rollback of stack shop") {
		t.Fatalf("got %v, %v; want one warning about the history", resp, err)
	}
	w.forgetDeployment(first)
	if f := w.snapshot().File(conf); w.conf() != nil || string(f.GetData()) != "a" {
		t.Errorf("the name belongs to %v, and the history has %v; want a free name and the data", w.conf(), f)
	}
	w.forgetDeployment(second)
	if f := w.snapshot().File(conf); f != nil {
		t.Errorf("the managers keep %v after its last deployment", f)
	}
}

func TestAConfigIsDeletedIfItsHistoryEndsDuringItsRemoval(t *testing.T) {
	t.Parallel()
	w, deployment := newHistoryWorld(t)
	conf := w.conf()
	_, err := w.DB.Update(w.Context(), nil, func(tx *store.Tx) error {
		w.forgetDeployment(deployment) // the first attempt still reads the record
		return errors.Join(tx.Release(configs.claim, "conf", id.Of(conf.GetId())), configs.retire(tx, conf))
	})
	if f := w.snapshot().File(id.Of(conf.GetId())); err != nil || f != nil {
		t.Errorf("got %v, and the managers keep %v; want neither", err, f)
	}
}

func TestARotationCompletesAndLeavesTheHistoryItsVersion(t *testing.T) {
	t.Parallel()
	w, web := newDeployWorld(t)
	deployment := w.KeepInHistory("shop", 1, w.conf())
	if _, err := w.RotateConfig(w.Ctx(), &controlv1.RotateConfigRequest{RequestId: newRequestID(), Ref: "conf", Data: []byte("b")}); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := RotateConfigs(w.Context(), w.DB, slog.New(slog.DiscardHandler)); err != nil {
			t.Fatal(err)
		}
		w.endUpdate(web, updateCompleted)
	}
	if got := string(w.conf().GetData()); got != "b" {
		t.Errorf("the name belongs to the data %q, want b", got)
	}
	for _, name := range []string{"v2", "v3"} {
		w.deploy(web, withConfig(name))
	}
	w.wantConf("b", "a b")
	w.forgetDeployment(deployment)
	w.wantConf("b", "b")
}

func TestAVersionThatOnlyHistoryKeepsGetsTheNameBack(t *testing.T) {
	t.Parallel()
	w, deployment := newHistoryWorld(t)
	first := id.Of(w.conf().GetId())
	w.deployConf("b")
	if x := w.deployConf("a"); x != first {
		t.Errorf("the name belongs to %s, want the first version %s", x, first)
	}
	w.forgetDeployment(deployment)
	if got := string(w.conf().GetData()); got != "a" {
		t.Errorf("after the end of the history, the config has the data %q, want a", got)
	}
}
