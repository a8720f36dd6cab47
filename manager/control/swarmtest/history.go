package swarmtest

import (
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// KeepInHistory stores the record of a finished deployment that keeps a version of a config, and returns the id of the record.
func (w *World) KeepInHistory(stack string, number uint64, config *modelv1.File) id.ID {
	w.Helper()
	x := id.New()
	d := &modelv1.Deployment{Id: x.Bytes(), Stack: stack, Number: number, State: modelv1.DeploymentState_DEPLOYMENT_STATE_SUCCEEDED}
	claim := &modelv1.Claim{Kind: store.InUse(store.KindConfig), Key: store.InUseKey(id.Of(config.GetId()), x), Owner: x.Bytes()}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutDeployment{PutDeployment: d}}, &logv1.Operation{Op: &logv1.Operation_Claim{Claim: claim}})
	return x
}
