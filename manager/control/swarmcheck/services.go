package swarmcheck

import (
	"strings"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A templateCheck returns what is weak about a template, or "". flags are those of "ctl service update" that mend it, each
// followed by its value; nil if no flags can.
type templateCheck func(*modelv1.TaskTemplate) (detail string, flags []string)

// eachService returns the check of each revision that a service can run.
func eachService(check templateCheck) func(*store.Snapshot) weaknesses {
	return eachTemplate(func(_ *store.Snapshot, _ *modelv1.Service, t *modelv1.TaskTemplate) (string, []string) {
		return check(t)
	})
}

// eachTemplate is eachService for a check that needs the state.
func eachTemplate(check func(*store.Snapshot, *modelv1.Service, *modelv1.TaskTemplate) (string, []string)) func(*store.Snapshot) weaknesses {
	return func(snap *store.Snapshot) (found weaknesses) {
		for svc := range snap.Services() {
			x, _ := id.FromBytes(svc.GetId()) // the store has validated it
			for i, number := range lookup.LiveRevisions(snap, svc) {
				if detail, flags := check(snap, svc, snap.Revision(x, number).GetTemplate()); detail != "" && !svc.GetRemoving() {
					found = append(found, serviceWeakness(svc, i == 0, detail, update(svc, flags...))...)
					break
				}
			}
		}
		return found
	}
}

// serviceWeakness returns a weakness of a service. Only one of its target has commands, because others would undo an update.
func serviceWeakness(svc *modelv1.Service, ofTarget bool, detail string, commands []string) weaknesses {
	switch {
	case svc.GetOneOff() != nil: // it cannot change, and its source has a finding of its own
		return nil
	case !ofTarget:
		detail, commands = detail+", until its update has completed", nil
	case runsAtUpdate(svc):
		detail += "; change it with its next run, because each update starts one"
	}
	return weakness(svc.GetSpec().GetName(), detail, commands...)
}

func runsAtUpdate(svc *modelv1.Service) bool {
	return servicemode.IsJob(svc.GetSpec()) && svc.GetSpec().GetSchedule() == nil
}

// update returns the command that changes a service. It returns none without flags, if it would run a job, or if a terminal could
// not show it.
func update(svc *modelv1.Service, flags ...string) []string {
	if len(flags) == 0 || runsAtUpdate(svc) {
		return nil
	}
	return command("ctl service update", append(flags, svc.GetSpec().GetName()))
}

func hostFiles(t *modelv1.TaskTemplate) (detail string, flags []string) {
	var reached []string
	for _, m := range t.GetContainer().GetMounts() {
		if path := volumespec.HostPath(m); path != "" {
			if m.GetReadOnly() {
				path += " (read-only)"
			}
			reached, flags = append(reached, path), append(flags, "--mount-rm", m.GetTarget())
		}
	}
	for _, d := range t.GetContainer().GetDevices() {
		reached, flags = append(reached, d.GetSource()), append(flags, "--device-rm", d.GetSource())
	}
	return strings.Join(reached, ", "), flags
}

func hostNetwork(t *modelv1.TaskTemplate) (detail string, flags []string) {
	if len(t.GetNetworks()) > 0 {
		return "", nil
	}
	return "it has no network of its own", []string{"--network-add", clusterspec.IsolatedNetwork}
}

// capabilities leaves out those that each container has, which a service adds again after it has dropped all.
func capabilities(t *modelv1.TaskTemplate) (detail string, flags []string) {
	var added []string
	flags = []string{"--cap-add", "RESET"}
	for _, name := range t.GetContainer().GetCapAdd() {
		if containerspec.IsDefaultCapability(name) {
			flags = append(flags, "--cap-add", name)
		} else {
			added = append(added, strings.TrimPrefix(name, "CAP_"))
		}
	}
	return strings.Join(added, ", "), flags
}

func hostUsers(snap *store.Snapshot, svc *modelv1.Service, t *modelv1.TaskTemplate) (detail string, flags []string) {
	if containerspec.HasUserNamespace(t) || t.GetContainer().GetCsiNode() != "" {
		return "", nil
	}
	if conflict := clustervolumes.UsernsConflict(snap, svc, t); conflict != "" {
		return conflict + " needs the users of the host; remove that first", nil
	}
	return "it has the users of the host", []string{"--userns", "private"}
}

// ifNodesHaveUserns removes the commands of a check if no node could run the tasks after them.
func ifNodesHaveUserns(check func(*store.Snapshot) weaknesses) func(*store.Snapshot) weaknesses {
	return func(snap *store.Snapshot) weaknesses {
		found, fault := check(snap), ""
		for n := range snap.Nodes() {
			if fault = n.GetDescription().GetUsernsFault(); fault == "" {
				return found
			}
		}
		for _, w := range found {
			w.Detail, w.Commands = w.GetDetail()+"; no node can run containers with user namespaces: "+fault, nil
		}
		return found
	}
}

func defaultUserns(snap *store.Snapshot) weaknesses {
	isPrivate := snap.Cluster().GetSpec().GetDefaultUserns() == modelv1.Userns_USERNS_PRIVATE
	return weakIf(!isPrivate, "the default is --userns host", "ctl swarm update --default-userns private")
}
