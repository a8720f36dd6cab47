package control

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// findTeam sets the service's name and looks up the team that owns it. The team's rules apply to all callers, admins included.
func (a *admission) findTeam() error {
	if a.name = cmp.Or(a.old.GetSpec().GetName(), a.spec.GetName()); a.name == "" {
		a.name = randomServiceName(a.tx.Snapshot)
	}
	a.tx.ExpectAdmissionRules()
	if a.team = a.tx.TeamOf(a.name); a.team == nil {
		return teams.CheckName(a.tx.Snapshot, "service", a.name)
	}
	a.teamCheck = teams.NewCheck(a.tx.Snapshot, a.team, a.name)
	a.refuseUnsharedNetworks()
	if t := a.template; t != nil {
		t.Secrets, t.Configs = a.refuseForeignFiles(secrets, t.GetSecrets()), a.refuseForeignFiles(configs, t.GetConfigs())
	}
	return nil
}

// refuseUnsharedNetworks records the networks that the caller does not find and an admin could share. The change goes on
// without them, so that its refusal names the other broken rules too.
func (a *admission) refuseUnsharedNetworks() {
	a.networks.add = slices.DeleteFunc(slices.Clone(a.networks.add), func(r *controlv1.NetworkRef) bool {
		if networkspec.IsReserved(r.GetRef()) || teamspec.MayJoin(a.team.GetSpec(), r.GetRef()) {
			return false
		}
		_, err := network(a.tx.Snapshot, r.GetRef())
		if errdefs.IsNotFound(err) {
			a.teamCheck.Network(r.GetRef())
		}
		return errdefs.IsNotFound(err)
	})
}

// refuseForeignFiles does the same for secrets or configs, and returns the other references.
func (a *admission) refuseForeignFiles(ft fileType, refs []*modelv1.FileReference) []*modelv1.FileReference {
	return slices.DeleteFunc(refs, func(r *modelv1.FileReference) bool {
		if len(r.GetFile()) > 0 || teamspec.Owns(a.team.GetSpec(), r.GetName()) {
			return false
		}
		_, err := ft.find(a.tx.Snapshot, r.GetName())
		if errdefs.IsNotFound(err) {
			a.teamCheck.File(ft.name, r.GetName())
		}
		return errdefs.IsNotFound(err)
	})
}

// limitTasksOfTeam leaves an unchanged template as it is, so that an adopted service without a limit for processes scales without a restart.
func (a *admission) limitTasksOfTeam() error {
	if a.team != nil && a.template != nil && !proto.Equal(a.template, a.running) {
		teamspec.LimitTasks(a.template, a.running)
	}
	return nil
}

// checkTeamRules checks the new spec and target. The other revisions have passed this step, or the adoption.
func (a *admission) checkTeamRules() error {
	target := a.templateOf(a.svc.GetTarget())
	if a.team == nil {
		if object, team := borrowedObject(a.tx.Snapshot, target); team != "" {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: it has no team, and team %s could change its %s", a.name, team, object),
				"use a secret, config or network of no team; such a network can be shared: ctl team update --allow network=NAME "+team)
		}
		return nil
	}
	if !proto.Equal(a.svc, a.old) { // the second deployment of a stack changes nothing
		a.teamCheck.Settings(a.svc.GetSpec(), target)
	}
	return nil
}

// checkLabelsOfTeam refuses new labels that could stop a shared proxy.
func (a *admission) checkLabelsOfTeam() error {
	if a.team != nil {
		wanted := teamspec.UnreadableLabels(a.svc.GetSpec(), a.templateOf(a.svc.GetTarget()))
		a.warnings = append(a.warnings, a.teamCheck.Unreadable(wanted, teamspec.UnreadableLabels(a.old.GetSpec(), a.running))...)
	}
	return nil
}

// keepNamesWithheld lets the names that the request adds come into force, and no others of a former team.
func (a *admission) keepNamesWithheld() error {
	a.svc.WithheldNames = teamspec.StillWithheld(a.old.GetWithheldNames(), a.running, a.template)
	return nil
}

// withheldWarnings lists the names in a new target that a former team leaves without effect.
func (a *admission) withheldWarnings(target *modelv1.TaskTemplate) []string {
	names := teamspec.Unresolved(a.tx.WithheldNames(id.Of(a.svc.GetId())), target)
	if len(names) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("service %s: its former team was not allowed these names, so they do not resolve in shared networks: %s; "+
		"to use one, remove it and add it again in a second update", a.name, shortList(names))}
}

func (a *admission) checkTeamLimits() error {
	if a.team == nil || proto.Equal(a.svc, a.old) {
		return nil
	}
	return teams.CheckGrowth(a.tx, a.team, a.teamCheck)
}

// borrowedObject returns a secret, config or network in the template that a team owns. A service without a team can be root
// on its host, so it must not depend on one.
func borrowedObject(snap *store.Snapshot, t *modelv1.TaskTemplate) (object, team string) {
	add := func(kind, name string) {
		if owner := snap.TeamOf(name); owner != nil && team == "" {
			object, team = kind+" "+name, owner.GetSpec().GetName()
		}
	}
	for _, ft := range []fileType{secrets, configs} {
		for _, r := range filespec.ReferencesOf(ft.kind, t) {
			add(ft.name, r.GetName())
		}
	}
	for _, m := range t.GetNetworks() {
		add("network", snap.Network(id.Of(m.GetNetwork())).GetSpec().GetName())
	}
	return object, team
}
