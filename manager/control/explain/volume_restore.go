package explain

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/manager/control/volumes"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// restoreHint returns one line for a volume with a backup job.
func (e *explainer) restoreHint(volume string) []string {
	if command := volumes.RestoreCommand(e.snap, volume); command != "" {
		return []string{"if the data is lost for good, use its backup: " + command}
	}
	return nil
}

// unpinnedVolumes adds the volumes of a replicated service that wait for the choice of an operator. Only the nodes know their copies.
func (e *explainer) unpinnedVolumes(svc *modelv1.Service) {
	if svc.GetSpec().GetReplicated() == nil {
		return
	}
	for _, name := range volumes.AwaitingPin(e.snap, svc) {
		keep, choose := "", phrase.PinCommand(name)
		if e.snap.VolumeByName(name) != nil {
			keep, choose = "if it has the right data: "+phrase.ConfirmPinCommand(name), volumes.UseCommand("NODE", name)
		}
		steps := []string{keep, `to choose a copy that "ctl volume ls" lists, scale its services to 0, then: ` + choose}
		e.add(rankStopped, fmt.Sprintf("%s: volume %s was unpinned, and could be empty", svc.GetSpec().GetName(), name),
			"ctl volume ls --size", append(steps, e.restoreHint(name)...)...)
	}
}

// splitVolumes completes the reason of a task whose volumes are pinned to different nodes.
func (e *explainer) splitVolumes(needed []*modelv1.Volume, r *reason) {
	if slices.ContainsFunc(needed, func(v *modelv1.Volume) bool { return !bytes.Equal(v.GetNode(), needed[0].GetNode()) }) {
		r.command = "ctl volume ls"
		r.evidence = []string{"its volumes must be pinned to one node: if you have restored, pinned or moved only some of them, do the same with the others"}
	}
}
