package control

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxTeams limits the teams of a swarm. The leader refuses more.
const maxTeams = 1000

// findTeam returns the team with a name or a whole id.
func findTeam(snap *store.Snapshot, ref string) (*modelv1.Team, error) {
	x, _ := id.Parse(ref)
	if t := cmp.Or(snap.Team(x), snap.TeamByName(ref)); t != nil {
		return t, nil
	}
	return nil, lookup.NotFound("team", faults.Truncate(ref))
}

func teamView(snap *store.Snapshot, t *modelv1.Team) *controlv1.TeamView {
	return &controlv1.TeamView{Team: t, Use: teams.UseOf(snap, t).Amounts()}
}

// ListTeams returns the teams with their use, by id.
func (s *Server) ListTeams(_ context.Context, msg *controlv1.ListTeamsRequest) (*controlv1.ListTeamsResponse, error) {
	snap, resp := s.snapshot(), &controlv1.ListTeamsResponse{}
	var uses map[*modelv1.Team]*modelv1.TeamAmounts
	if !msg.GetWithoutUse() {
		uses = teams.UseOfAll(snap)
	}
	view := func(t *modelv1.Team) (*controlv1.TeamView, bool) {
		return &controlv1.TeamView{Team: t, Use: uses[t]}, true
	}
	resp.Teams, resp.NextPage = listPage(&controlv1.Page{After: msg.GetAfter()}, snap.Teams(), view)
	return resp, nil
}

// GetTeam returns one team with its objects.
func (s *Server) GetTeam(ctx context.Context, msg *controlv1.GetTeamRequest) (*controlv1.GetTeamResponse, error) {
	snap := s.snapshot()
	t, err := findTeam(snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	resp := &controlv1.GetTeamResponse{Team: teamView(snap, t), Objects: teamObjects(teams.Part(snap, t), nil)}
	if !isAdmin(ctx) {
		return resp, nil
	}
	if resp.Users = teamUsers(snap, t); msg.GetTryRemoval() {
		_, err = snap.Try(func(tx *store.Tx) (err error) {
			resp.Removal, err = removeTeam(tx, t)
			return err
		})
	}
	return resp, err
}

// teamObjects returns the objects of the team in part, and those of the nodes' volumes that it owns, by kind and name.
func teamObjects(part *store.Snapshot, onNodes []*controlv1.VolumeView) (all []*controlv1.TeamObject) {
	add := func(kind, name string, removed bool) {
		if !removed && part.InScope(name) {
			all = append(all, &controlv1.TeamObject{Kind: kind, Name: name})
		}
	}
	for svc := range part.Services() {
		add("service", svc.GetSpec().GetName(), svc.GetRemoving())
	}
	for n := range part.Networks() {
		add("network", n.GetSpec().GetName(), n.GetRemoving())
	}
	for _, ft := range []fileType{secrets, configs} {
		for f := range part.Files(ft.kind) {
			add(ft.name, f.GetSpec().GetName(), f.GetRemoving())
		}
	}
	for v := range part.Volumes() {
		add("volume", v.GetName(), false)
	}
	for v := range part.ClusterVolumes() {
		add("volume", v.GetSpec().GetName(), v.GetRemoving())
	}
	for _, v := range onNodes {
		add("volume", v.GetVolume().GetName(), false)
	}
	order := func(a, b *controlv1.TeamObject) int {
		return cmp.Or(cmp.Compare(a.GetKind(), b.GetKind()), cmp.Compare(a.GetName(), b.GetName()))
	}
	slices.SortFunc(all, order)
	return slices.CompactFunc(all, func(a, b *controlv1.TeamObject) bool { return order(a, b) == 0 })
}

func teamUsers(snap *store.Snapshot, t *modelv1.Team) (names []string) {
	for u := range snap.Users() {
		if teams.HasGrant(u.GetGrants(), t) {
			names = append(names, u.GetName())
		}
	}
	slices.Sort(names)
	return names
}

// CreateTeam creates a team, which adopts the objects with its names.
func (s *Server) CreateTeam(ctx context.Context, msg *controlv1.CreateTeamRequest) (*controlv1.CreateTeamResponse, error) {
	x := id.New()
	change, err := s.changeTeam(ctx, msg, func(snap *store.Snapshot) (*modelv1.Team, error) {
		switch name := msg.GetSpec().GetName(); {
		case snap.TeamByName(name) != nil:
			return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "team %s already exists", name), "change it with: ctl team update "+name)
		case len(slices.Collect(snap.Teams())) >= maxTeams:
			return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "the swarm has reached the limit of %d teams", maxTeams), "remove teams that are not needed: ctl team rm TEAM")
		}
		return &modelv1.Team{Id: x.Bytes()}, nil
	})
	return &controlv1.CreateTeamResponse{Change: change}, err
}

// UpdateTeam replaces the spec of a team.
func (s *Server) UpdateTeam(ctx context.Context, msg *controlv1.UpdateTeamRequest) (*controlv1.UpdateTeamResponse, error) {
	change, err := s.changeTeam(ctx, msg, func(snap *store.Snapshot) (*modelv1.Team, error) {
		switch t, err := findTeam(snap, msg.GetRef()); {
		case err != nil:
			return nil, err
		case t.GetMeta().GetVersion() != msg.GetVersion():
			return nil, request.OutOfSequence("team "+msg.GetRef(), t.GetMeta().GetVersion(), msg.GetVersion())
		case t.GetSpec().GetName() != msg.GetSpec().GetName():
			return nil, rpc.Errorf(errdefs.ErrNotImplemented, "team %s: its name cannot change", msg.GetRef())
		default:
			return t, nil
		}
	})
	return &controlv1.UpdateTeamResponse{Change: change}, err
}

// checkNoRules returns an error if a rule gives logins a role in a team. A later team with its name would get them.
// advice begins the hint.
func checkNoRules(snap *store.Snapshot, t *modelv1.Team, advice string) error {
	var commands []string
	for i := range snap.Issuers() {
		var rules []string
		for _, r := range i.GetRules() {
			if teams.HasGrant(r.GetGrants(), t) {
				rules = append(rules, id.Of(r.GetId()).Short())
			}
		}
		if len(rules) > 0 {
			commands = append(commands, "ctl issuer disallow "+i.GetSpec().GetName()+" "+strings.Join(rules, " "))
		}
	}
	if len(commands) == 0 {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "team %s still has rules for logins", t.GetSpec().GetName()), advice+strings.Join(commands, "; "))
}

// RemoveTeam deletes a team without users and without rules for logins.
func (s *Server) RemoveTeam(ctx context.Context, msg *controlv1.RemoveTeamRequest) (*controlv1.RemoveTeamResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) { return idOrError(findTeam(snap, msg.GetRef())) }
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error {
		if tx.Team(x) == nil {
			return lookup.NotFound("team", msg.GetRef())
		}
		_, err := removeTeam(tx, tx.Team(x))
		return err
	})
	return &controlv1.RemoveTeamResponse{Id: a.Object.Bytes()}, err
}

// removeTeam deletes a team and describes the effect. The transaction conflicts with each change of the team's services.
func removeTeam(tx *store.Tx, t *modelv1.Team) (*controlv1.TeamChange, error) {
	c, advice := teamChange{tx: tx, old: t}, "remove them first: "
	if commands := c.removalCommands(); commands != "" {
		advice = "first remove its services, unless they are to run on without rules: " + commands + "; then run: "
	}
	if err := checkNoRules(tx.Snapshot, t, advice); err != nil {
		return nil, err
	}
	if users := teamUsers(tx.Snapshot, t); len(users) > 0 {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "team %s still has users", t.GetSpec().GetName()), advice+"ctl user rm "+firstNames(users))
	}
	err := errors.Join(tx.RenewTeamUse(t), c.release(), tx.Delete(store.KindTeam, t.GetId()), tx.RenewAdmissionRules())
	return &controlv1.TeamChange{Id: t.GetId(), Released: c.released, Warnings: append(c.warnings, floating.PortWarnings(tx.Base(), tx.Snapshot)...)}, err
}
