package deployments

import (
	"context"
	"crypto/subtle"
	"fmt"
	"maps"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// objectsTime limits the wait for the networks, secrets and configs of a deployment. Only its request has their data, so after a
// change of the leader the client must repeat it. Otherwise the deployment fails.
const objectsTime = 5 * time.Minute

// call returns the control server and the context for one change in the name of the deployer. The transaction of that change fails
// unless the deployment is running and its user has the access. It then calls record, which may be nil.
func (e *Engine) call(ctx context.Context, d *modelv1.Deployment, method string, record func(*store.Tx, id.ID) ([]*modelv1.StepProgress, error)) (context.Context, Control, error) {
	control, err := e.controlOf(ctx, d.GetDeployer().GetTeams(), true)
	if err != nil {
		return nil, nil, fmt.Errorf("%v: %w", err, errdefs.ErrUnavailable) //nolint:errorlint // the rate of a team only delays a deployment
	}
	ctx = request.WithGuard(asDeployer(ctx, d.GetDeployer(), method), func(tx *store.Tx, object id.ID) (err error) {
		whole, p := e.db.Snapshot(), &modelv1.DeploymentProgress{Deployment: d.GetId()}
		if e.records.checkRunning(tx.Base(), d.GetId()) != nil || lostAccess(whole, d) != "" {
			return errEnded
		}
		expectAccess(tx, whole, d.GetDeployer())
		if record != nil {
			if p.Steps, err = record(tx, object); err != nil {
				return err
			}
		}
		return e.records.write(tx, edit{progress: []*modelv1.DeploymentProgress{p}})
	})
	return ctx, control, nil
}

// isRefusal reports whether the admission has refused a change, so that another attempt would not help.
func isRefusal(err error) bool {
	for _, is := range []func(error) bool{errdefs.IsInvalidArgument, errdefs.IsNotFound, errdefs.IsAlreadyExists, errdefs.IsFailedPrecondition,
		errdefs.IsPermissionDenied, errdefs.IsResourceExhausted, errdefs.IsNotImplemented, errdefs.IsOutOfRange} {
		if is(err) {
			return true
		}
	}
	return false
}

// storeObjects does the steps for networks, secrets and configs that are not done yet. files has the data.
func (e *Engine) storeObjects(ctx context.Context, deployment []byte, files []*modelv1.StackFile) error {
	d, withData := e.records.get(e.db.Snapshot(), deployment), map[fileName]*modelv1.StackFile{}
	for _, f := range files {
		if withData[fileNameOf(f)] == nil || !f.GetExternal() {
			withData[fileNameOf(f)] = f
		}
	}
	for i, step := range d.GetSteps() {
		if isOfService(step) || !isPending(step.GetStatus()) {
			continue
		}
		status, err := withState(step.GetStatus(), stepDone, "", ""), error(nil)
		if status.Turn = uint32(i + 1); step.GetNetwork() != nil { //nolint:gosec // at most maxObjects
			err = e.createNetwork(ctx, d, step)
		} else {
			err = e.storeFile(ctx, d, withData[fileNameOf(step.GetFile())], status)
		}
		p := &modelv1.DeploymentProgress{Deployment: deployment, Steps: []*modelv1.StepProgress{{Step: uint32(i), Status: status}}} //nolint:gosec // as above
		if isRefusal(err) {
			p.Steps[0].Status, p.State, p.Reason = withState(status, stepRefused, err.Error(), rpc.HintOf(err)), failed, kindOf(step)+" "+step.GetName()+" was refused"
		} else if err != nil {
			return err
		}
		if err := e.records.advance(ctx, e.db, p); err != nil || p.GetState() == failed {
			e.wake()
			return err
		}
	}
	e.announce(id.Of(deployment), e.newsOf(id.Of(deployment)).pulls)
	return nil
}

func (e *Engine) createNetwork(ctx context.Context, d *modelv1.Deployment, step *modelv1.DeploymentStep) error {
	ctx, control, err := e.call(ctx, d, controlv1.Control_CreateNetwork_FullMethodName, nil)
	if err != nil {
		return err
	}
	want := step.GetNetwork().GetSpec()
	_, err = control.CreateNetwork(ctx, &controlv1.CreateNetworkRequest{RequestId: newRequestID(), Spec: want})
	have := control.DB().Snapshot().NetworkByName(step.GetName()).GetSpec()
	if errdefs.IsAlreadyExists(err) && stackOf(have.GetLabels()) == d.GetStack() && !changesNetwork(have, want) { // from an earlier attempt
		return nil
	}
	return err
}

// storeFile creates or updates a secret or config, and writes its version into status.
func (e *Engine) storeFile(ctx context.Context, d *modelv1.Deployment, f *modelv1.StackFile, status *modelv1.StepStatus) error {
	name := fileNameOf(f)
	if status.GetAction() == creates {
		err := e.createFile(ctx, d, f)
		switch isTaken := errdefs.IsAlreadyExists(err); {
		case err != nil && !isTaken:
			return err
		case f.GetExternal(): // one that someone else has just created is as good
			if !isTaken && f.GetFirstData() == modelv1.FirstData_FIRST_DATA_SUPPLIED {
				status.Message = name.String() + " has a placeholder until its supplier replaces the data"
			}
			return nil
		case isTaken && stackOf(e.db.Snapshot().NamedFile(name.kind, name.name).GetSpec().GetLabels()) != d.GetStack():
			return err
		}
	} else if err := e.updateLabels(ctx, d, f); err != nil || len(status.GetObject()) == 0 { // a rotation decides about the data
		return err
	}
	named := e.db.Snapshot().NamedFile(name.kind, name.name)
	if status.GetAction() != creates || subtle.ConstantTimeCompare(named.GetData(), f.GetData()) == 0 {
		ctx, control, err := e.call(ctx, d, controlv1.Control_DeployFile_FullMethodName, nil)
		if err != nil {
			return err
		}
		resp, err := control.DeployFile(ctx, &controlv1.DeployFileRequest{RequestId: newRequestID(), Kind: name.kind, Ref: name.name, Replaces: status.GetObject(), Data: f.GetData()})
		if err != nil {
			return err
		}
		named = e.db.Snapshot().File(id.Of(resp.GetId()))
	}
	if named == nil {
		return rpc.Errorf(errdefs.ErrNotFound, "%s was removed during the deployment", name)
	}
	status.Object, status.Number = named.GetId(), max(named.GetNumber(), 1)
	return nil
}

func (e *Engine) createFile(ctx context.Context, d *modelv1.Deployment, f *modelv1.StackFile) error {
	if f.GetKind() == secretKind {
		ctx, control, err := e.call(ctx, d, controlv1.Control_CreateSecret_FullMethodName, nil)
		if err == nil {
			_, err = control.CreateSecret(ctx, &controlv1.CreateSecretRequest{RequestId: newRequestID(), Spec: f.GetSpec(), Data: dataOf(f)})
		}
		return err
	}
	ctx, control, err := e.call(ctx, d, controlv1.Control_CreateConfig_FullMethodName, nil)
	if err == nil {
		_, err = control.CreateConfig(ctx, &controlv1.CreateConfigRequest{RequestId: newRequestID(), Spec: f.GetSpec(), Data: dataOf(f)})
	}
	return err
}

func (e *Engine) updateLabels(ctx context.Context, d *modelv1.Deployment, f *modelv1.StackFile) error {
	named := e.db.Snapshot().NamedFile(f.GetKind(), f.GetSpec().GetName())
	if maps.Equal(named.GetSpec().GetLabels(), f.GetSpec().GetLabels()) {
		return nil
	}
	ref, version, spec := f.GetSpec().GetName(), named.GetMeta().GetVersion(), &modelv1.FileSpec{Labels: f.GetSpec().GetLabels()}
	if f.GetKind() == secretKind {
		ctx, control, err := e.call(ctx, d, controlv1.Control_UpdateSecret_FullMethodName, nil)
		if err == nil {
			_, err = control.UpdateSecret(ctx, &controlv1.UpdateSecretRequest{RequestId: newRequestID(), Ref: ref, Version: version, Spec: spec})
		}
		return err
	}
	ctx, control, err := e.call(ctx, d, controlv1.Control_UpdateConfig_FullMethodName, nil)
	if err == nil {
		_, err = control.UpdateConfig(ctx, &controlv1.UpdateConfigRequest{RequestId: newRequestID(), Ref: ref, Version: version, Spec: spec})
	}
	return err
}
