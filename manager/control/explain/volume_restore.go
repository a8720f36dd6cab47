package explain

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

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

// unfinishedRestores adds the restores that concern a service. Only their command gives a download its name.
func (e *explainer) unfinishedRestores(svc *modelv1.Service) {
	for _, r := range volumes.UnfinishedRestores(e.snap, svc) {
		subject := fmt.Sprintf("%s: the restore of %s from backup %.8s", svc.GetSpec().GetName(), strings.Join(r.Names, " and "), r.Backup)
		if r.Recorded {
			e.add(rankStopped, subject+" has taken effect, and its job is left", "ctl service rm "+r.Job, `"ctl volume ls" also lists the former data`)
			continue
		}
		if len(r.Downloads) == 0 {
			e.add(rankStopped, subject+" has a job, but no download: it has not begun, or its volumes were unpinned since", "ctl service ps --no-trunc "+r.Job,
				fmt.Sprintf(`if you still want it, and "ctl volume restore" has ended, repeat that with --backup %.8s; otherwise: ctl service rm %s`, r.Backup, r.Job))
			continue
		}
		var downloads []string
		for _, v := range r.Downloads {
			downloads = append(downloads, v.GetName())
		}
		e.add(rankStopped, subject+" has not finished, and has replaced nothing", "ctl service ps "+r.Job,
			fmt.Sprintf(`unless "ctl volume restore" still runs, repeat it with --to %s --backup %.8s; if that node is lost, choose another`, e.nodeRef(idOf(r.Downloads[0].GetNode())), r.Backup),
			fmt.Sprintf(`to give it up, run "ctl service rm %s", and when its task has ended, "ctl volume rm %s"`, r.Job, strings.Join(downloads, " ")))
	}
}

// unpinnedVolumes adds the volumes of a replicated service that wait for the choice of an operator. Only the nodes know their copies.
func (e *explainer) unpinnedVolumes(svc *modelv1.Service) {
	if svc.GetSpec().GetReplicated() == nil {
		return
	}
	for _, name := range volumes.AwaitingPin(e.snap, svc) {
		keep, choose := "", phrase.PinCommand(name)
		if e.snap.VolumeByName(name) != nil {
			keep, choose = "if it has the right data: "+phrase.ConfirmPinCommand(name), "ctl volume unpin "+name+"; "+choose
		}
		steps := []string{keep, `to choose a copy that "ctl volume ls" lists, scale its services to 0, then: ` + choose}
		e.add(rankStopped, fmt.Sprintf("%s: volume %s was unpinned, and could be empty", svc.GetSpec().GetName(), name),
			"ctl volume ls --size", append(steps, e.restoreHint(name)...)...)
	}
}

// outdatedBackups adds the volumes of a job that were restored or pinned since its last run.
func (e *explainer) outdatedBackups(job *modelv1.Service) {
	if names, name := volumes.PinnedSinceBackup(e.snap, job), job.GetSpec().GetName(); len(names) > 0 {
		e.add(rankNoted, fmt.Sprintf("%s: its last completed run began before the restore or pin of %s, and can have other data", name, strings.Join(names, " and ")),
			"ctl volume ls --size", "if all its volumes have the right data, wait for the next run, or start one: ctl service update --force "+name)
	}
}

// splitVolumes completes the reason of a task whose volumes are pinned to different nodes.
func (e *explainer) splitVolumes(needed []*modelv1.Volume, r *reason) {
	if slices.ContainsFunc(needed, func(v *modelv1.Volume) bool { return !bytes.Equal(v.GetNode(), needed[0].GetNode()) }) {
		r.command = "ctl volume ls"
		r.evidence = []string{"its volumes must be pinned to one node: if you have restored, pinned or moved only some of them, do the same with the others"}
	}
}
