package teams_test

import (
	"strings"
	"testing"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const secretKind = modelv1.FileKind_FILE_KIND_SECRET

func (w *world) deployKey(data string) (*controlv1.DeployFileResponse, error) {
	request := parse(w.T, &controlv1.DeployFileRequest{}, `kind: FILE_KIND_SECRET ref: "shop_key"`)
	request.Replaces, request.Data = w.Snapshot().NamedFile(secretKind, "shop_key").GetId(), []byte(data)
	return w.as("shop").DeployFile(w.Ctx(), request)
}

func TestADeployedVersionCountsForTheLimitOfItsTeam(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", `limits {file_bytes: 10}`))
		w.must(w.secret(w.Server, "shop_key", 1))
		tried, err := w.as("shop").TryChanges(w.Ctx(), parse(w.T, &controlv1.TryChangesRequest{}, `changes {deploy_file {kind: FILE_KIND_SECRET ref: "shop_key" size: 21}}`))
		if err != nil || len(tried.GetRefusals()) != 1 {
			w.Errorf("the dry run returns %v, %v; want one refusal", tried, err)
		}
		if _, err := w.deployKey(strings.Repeat("a", 21)); err == nil || !strings.Contains(err.Error(), "than twice") {
			w.Errorf("got %v, want a refusal for the limit", err)
		}
		w.must(w.deployKey(strings.Repeat("a", 10)))
	})
}
