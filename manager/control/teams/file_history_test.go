package teams_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/manager/control/teams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (w *world) conf() *modelv1.File {
	return w.Snapshot().NamedFile(modelv1.FileKind_FILE_KIND_CONFIG, "shop_conf")
}

func (w *world) deployConf(data string) (*controlv1.DeployFileResponse, error) {
	request := parse(w.T, &controlv1.DeployFileRequest{}, `kind: FILE_KIND_CONFIG ref: "shop_conf"`)
	request.Replaces, request.Data = w.conf().GetId(), []byte(data)
	return w.as("shop").DeployFile(w.Ctx(), request)
}

func (w *world) createConf(data string) {
	w.must(w.CreateConfig(w.Ctx(), parse(w.T, &controlv1.CreateConfigRequest{}, `spec {name: "shop_conf"} data: "`+data+`"`)))
}

func TestVersionsThatOnlyHistoryKeepsDoNotCountForTheLimits(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", `limits {file_bytes: 10}`))
		w.createConf("0")
		for i, letter := range []string{"a", "b", "c", "d", "e"} {
			w.KeepInHistory("shop", uint64(i+1), w.conf())
			w.must(w.deployConf(strings.Repeat(letter, 9)))
		}
		w.must(w.secret(w.as("shop"), "shop_key", 1))
		snap := w.Snapshot()
		team := snap.TeamByName("shop")
		if one, all := teams.UseOf(snap, team).FileBytes, teams.UseOfAll(snap)[team].GetFileBytes(); one != 10 || all != 10 {
			w.Errorf("the team uses %d bytes, and %d in the list of teams; want 10", one, all)
		}
	})
}

func TestAVersionFromTheHistoryCountsWhenItGetsTheNameBack(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		large := strings.Repeat("a", 20)
		w.must(w.team("shop", `limits {file_bytes: 10}`))
		w.createConf("0")
		w.must(w.deployConf(large))
		version := w.conf()
		w.KeepInHistory("shop", 1, version)
		w.must(w.deployConf("b"))
		trial := parse(w.T, &controlv1.TryChangesRequest{}, `changes {deploy_file {kind: FILE_KIND_CONFIG ref: "shop_conf" size: 20}}`)
		trial.GetChanges()[0].GetDeployFile().Version = version.GetId()
		if tried, err := w.as("shop").TryChanges(w.Ctx(), trial); err != nil || len(tried.GetRefusals()) > 0 {
			w.Errorf("the dry run returns %v, %v; want no refusal, because the version counts once", tried, err)
		}
		w.must(w.secret(w.as("shop"), "shop_key", 1))
		if _, err := w.deployConf(large); err == nil || !strings.Contains(err.Error(), "than twice") {
			w.Errorf("got %v, want a refusal for the limit", err)
		}
	})
}

func TestATeamRemovesAConfigThatTheHistoryOfAnotherStackKeeps(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.createConf("a")
		w.KeepInHistory("bank", 1, w.conf())
		w.must(w.team("shop", ""))
		resp, err := w.as("shop").RemoveConfig(w.Ctx(), parse(w.T, &controlv1.RemoveConfigRequest{}, `ref: "shop_conf"`))
		if err != nil || len(resp.GetWarnings()) > 0 || w.conf() != nil {
			w.Errorf("got %v, %v; want a removal that does not name the other stack", resp, err)
		}
	})
}
