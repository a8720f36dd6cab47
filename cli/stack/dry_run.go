package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/stack/stackspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// dryRun asks the leader for a dry run of all actions, and adds a fault for each action that the leader would refuse. There is no
// dry run if the stack is too large for one request. The managers still check each request.
func (d *deployment) dryRun(ctx context.Context, actions []action) error {
	tried := slices.DeleteFunc(slices.Clone(actions), func(a action) bool { return a.change == nil })
	if len(tried) == 0 {
		return nil
	}
	request := &controlv1.TryChangesRequest{}
	for _, a := range tried {
		request.Changes = append(request.Changes, a.change)
	}
	d.api.Waiting("the leader to try stack %s", d.Name)
	resp, err := conn.ReadForChange(ctx, d.api, controlv1.ControlClient.TryChanges, request)
	if errdefs.IsResourceExhausted(err) {
		d.streams().Warn("subnets and volumes are not checked in advance, because the leader cannot try the stack: " + err.Error())
	} else if err != nil {
		return err
	}
	known := d.Faults
	for _, r := range resp.GetRefusals() {
		if int(r.GetChange()) >= len(tried) {
			return fmt.Errorf("try stack %s: %s", d.Name, r.GetError())
		}
		// The leader repeats the checks of ctl, except for that of volumes.
		if f := tried[r.GetChange()].faultOf(r); !hasFault(known, f.Path) || r.GetSetting() == "volumes" {
			f.Path = f.Path.With(r.GetKeys()...)
			d.Faults = append(d.Faults, f)
		}
	}
	return nil
}

// faultOf returns the refusal of the action as a fault in the stack files. Its path replaces the name of the object.
func (a action) faultOf(r *controlv1.TrialRefusal) stackspec.Fault {
	f := stackspec.Fault{Path: a.path, Text: strings.TrimPrefix(r.GetError(), a.object+": ")}
	if r.GetSetting() != "" {
		f.Path = f.Path.With(r.GetSetting())
	}
	if r.GetHint() != "" {
		f.Text += "; " + r.GetHint()
	}
	return f
}
