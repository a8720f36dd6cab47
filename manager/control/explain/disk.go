package explain

import (
	"cmp"
	"context"
	"fmt"

	units "github.com/docker/go-units"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// askDisk asks a node with a full disk what fills it.
func (s *Server) askDisk(ctx context.Context, e *explainer, n *modelv1.Node) {
	answers := len(e.silent) == 0 && s.cfg.Group.Contact() == nil
	if answers && (e.noSpace != nil || nodefault.Has(n, nodefault.DiskPressure)) {
		e.disk = s.cfg.Nodes.Disk(ctx, id.Of(n.GetId()))
	}
}

// logSpace adds that this manager has no space for changes. The state can lack the node's condition, because storing that is a change.
func (e *explainer) logSpace(n *modelv1.Node) {
	if e.noSpace == nil {
		return
	}
	evidence := []string{e.noSpace.Error(), "while it is the leader, the swarm refuses all changes"}
	if e.disk != nil {
		evidence = append(evidence, "the disk of its containers and images has:")
	}
	command, largest := e.fullDisk(id.Of(n.GetId()))
	e.add(rankStopped, hostfault.FullDisk(display.NodeName(n)), command, append(evidence, largest...)...)
}

// fullDisk returns the largest objects on the disk of a node, and the command for the first one. Only that for images deletes something.
func (e *explainer) fullDisk(node id.ID) (command string, evidence []string) {
	var first *dispatchv1.DiskObject
	rest := e.disk.GetUsed()
	for _, o := range e.disk.GetLargest() {
		evidence = append(evidence, e.diskObject(o)+": "+diskSize(o))
		first, rest = cmp.Or(first, o), rest-min(rest, o.GetBytes())
	}
	if rest > 0 {
		evidence = append(evidence, "everything else, also of other programs: "+units.BytesSize(float64(rest)))
	}
	if volumespec.ValidateName(first.GetVolume()) == nil { // the node has chosen the text
		return "ctl volume inspect " + e.nodeRef(node) + "/" + first.GetVolume(), evidence
	}
	if t := e.snap.Task(id.Of(first.GetTask())); t != nil {
		return "ctl service ps " + e.snap.Service(t.Service).GetSpec().GetName(), evidence
	}
	return "ctl image prune", append(evidence, nodefault.OnHostNote)
}

// diskObject returns the name of an object, with its task and its team.
func (e *explainer) diskObject(o *dispatchv1.DiskObject) string {
	task, team := "a removed task", e.snap.TeamOf(o.GetVolume())
	t := e.snap.Task(id.Of(o.GetTask()))
	if t != nil {
		task, team = display.TaskName(e.snap, t), cmp.Or(team, e.snap.TeamOfService(t.Service))
		if t.Terminal() {
			task = "an ended task " + task
		}
	}
	var name string
	switch o.GetKind() {
	case dispatchv1.DiskObject_KIND_CONTAINER:
		name = "the container of " + task
	case dispatchv1.DiskObject_KIND_LOGS:
		name = "the logs of " + task
	case dispatchv1.DiskObject_KIND_IMAGES:
		name = "all images"
	case dispatchv1.DiskObject_KIND_VOLUME:
		if name = "volume " + o.GetVolume(); t != nil {
			name += " of service " + e.snap.Service(t.Service).GetSpec().GetName() // a volume outlives its tasks
		}
	default:
		name = "an object of a newer version"
	}
	if team != nil {
		name += " (team " + team.GetSpec().GetName() + ")"
	}
	return name
}

func diskSize(o *dispatchv1.DiskObject) string {
	size := units.BytesSize(float64(o.GetBytes()))
	if o.GetFiles() > 1 {
		size += fmt.Sprintf(" in %d files", o.GetFiles())
	}
	switch {
	case !o.GetPartial():
		return size
	case o.GetBytes() == 0:
		return "not measured, perhaps because it has very many files"
	}
	return "at least " + size
}
