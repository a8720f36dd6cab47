package node

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestARestoreWarnsOfTheDeploymentsThatItCancels(t *testing.T) {
	t.Parallel()
	for state, want := range map[modelv1.DeploymentState]bool{
		modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING:          true,
		modelv1.DeploymentState_DEPLOYMENT_STATE_AWAITS_PROMOTION: false,
	} {
		snap, err := store.New().Snapshot().Try(func(tx *store.Tx) error {
			return tx.PutDeployment(&modelv1.Deployment{Id: id.New().Bytes(), Stack: "shop", Number: 5, State: state})
		})
		if err != nil {
			t.Fatal(err)
		}
		warnings := (&Node{}).restoreWarnings(snap, time.Time{})
		if got := slices.ContainsFunc(warnings, func(text string) bool { return strings.Contains(text, "deployment 5 of stack shop") }); got != want {
			t.Errorf("%v: got the warnings %q, want one about the deployment: %t", state, warnings, want)
		}
	}
}
