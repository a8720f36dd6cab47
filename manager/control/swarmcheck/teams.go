package swarmcheck

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/shell"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// updateTeam returns the command that changes a team, or none if a terminal could not show it.
func updateTeam(t *modelv1.Team, flags []string) []string {
	return command("ctl team update", append(flags, t.GetSpec().GetName()))
}

// command returns a list with one command and its quoted words, or an empty one if a terminal could not show them.
func command(name string, words []string) []string {
	quoted := []string{name}
	for _, word := range words {
		if !shell.IsVisible(word) {
			return nil
		}
		quoted = append(quoted, shell.Quote(word))
	}
	return []string{strings.Join(quoted, " ")}
}

func teamRoot(snap *store.Snapshot) weaknesses { return teamsAllowed(snap, teamspec.CanGiveRoot) }

// directsTraefik reports whether an entry of TeamSpec.allow is a label whose value is a file that Traefik reads, or an address that it calls.
func directsTraefik(entry string) bool {
	key, isLabel := strings.CutPrefix(strings.ToLower(entry), string(teamspec.AllowLabel)+"=")
	return isLabel && (strings.HasSuffix(key, ".usersfile") || strings.HasSuffix(key, ".server.url") || strings.Contains(key, ".forwardauth."))
}

// teamsAllowed finds the teams with risky entries in TeamSpec.allow.
func teamsAllowed(snap *store.Snapshot, isRisky func(entry string) bool) (found weaknesses) {
	for t := range snap.Teams() {
		var entries, flags []string
		for _, entry := range t.GetSpec().GetAllow() {
			if isRisky(entry) {
				entries, flags = append(entries, entry), append(flags, "--allow-rm", entry)
			}
		}
		if len(entries) > 0 {
			found = append(found, weakness(t.GetSpec().GetName(), "it may use "+strings.Join(entries, ", "), updateTeam(t, flags)...)...)
		}
	}
	return found
}

func teamManagers(snap *store.Snapshot) (found weaknesses) {
	all := slices.DeleteFunc(slices.Collect(snap.Nodes()), func(n *modelv1.Node) bool { return n.GetRole() != modelv1.Role_ROLE_MANAGER })
	for t := range snap.Teams() {
		var names []string
		for _, n := range all {
			if teams.ViolatedConstraint(t, n) == "" {
				names = append(names, display.NodeName(n))
			}
		}
		if slices.Sort(names); len(names) > 0 {
			obstacle, commands := confineToWorkers(snap, t, all)
			found = append(found, weakness(t.GetSpec().GetName(), "its tasks can run on "+strings.Join(names, ", ")+obstacle, commands...)...)
		}
	}
	return found
}

// confineToWorkers returns the command that keeps a team from the managers, or the end of a sentence with what must happen first.
func confineToWorkers(snap *store.Snapshot, t *modelv1.Team, managers []*modelv1.Node) (obstacle string, commands []string) {
	for _, n := range managers {
		x, _ := id.FromBytes(n.GetId()) // the store has validated it
		for v := range snap.VolumesByNode(x) {
			if teamspec.Owns(t.GetSpec(), v.GetName()) {
				return "; first move its volume " + v.GetName() + " to a worker", nil
			}
		}
	}
	next, flags := &modelv1.TeamSpec{Constraints: []string{teamspec.DefaultConstraint}}, []string{"--constraint", teamspec.DefaultConstraint}
	for _, c := range t.GetSpec().GetConstraints() {
		if strings.HasPrefix(strings.TrimSpace(c), "node.role") {
			flags = append(flags, "--constraint-rm", c)
		} else {
			next.Constraints = append(next.Constraints, c)
		}
	}
	if !teams.HasNode(snap, &modelv1.Team{Spec: next}, nil) {
		return "; first add a worker that it may use", nil
	}
	return "", updateTeam(t, flags)
}

// teamLabels finds risky labels that a team may use, and unreadable ones that a service had before its adoption, or got from an older leader.
func teamLabels(snap *store.Snapshot) weaknesses {
	found := teamsAllowed(snap, directsTraefik)
	for svc := range snap.Services() {
		x, _ := id.FromBytes(svc.GetId()) // the store has validated it
		if svc.GetRemoving() || snap.TeamOfService(x) == nil {
			continue
		}
		var flags []string
		labels := teamspec.UnreadableLabels(svc.GetSpec(), snap.Revision(x, svc.GetTarget()).GetTemplate())
		for _, l := range labels[:min(len(labels), maxProposals)] {
			if l.OfContainer {
				flags = append(flags, "--container-label-rm", l.Key)
			} else {
				flags = append(flags, "--label-rm", l.Key)
			}
		}
		if len(labels) > 0 {
			found = append(found, serviceWeakness(svc, true, "it has "+labels[0].String(), update(svc, flags...))...)
		}
	}
	return found
}

// loginRules names each rule by itself, so that an admin can accept one and still sees the next.
func loginRules(snap *store.Snapshot) (found weaknesses) {
	for i := range snap.Issuers() {
		for _, r := range i.GetRules() {
			if risk := teams.RuleRisk(snap, i.GetSpec(), r); risk != "" {
				x, _ := id.FromBytes(r.GetId()) // the leader has drawn it
				name := i.GetSpec().GetName()
				found = append(found, weakness(name+"/"+x.Short(), risk+"; its logins end with it", command("ctl issuer disallow", []string{name, x.Short()})...)...)
			}
		}
	}
	return found
}
