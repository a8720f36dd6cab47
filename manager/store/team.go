package store

import (
	"bytes"
	"errors"
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/teamspec"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Only the versions of these claims matter. They order transactions that write no common object.
const (
	// ClaimAdmissionRules is renewed by each change of any team or of the rules for images. Its key is empty, and its owner is the cluster.
	ClaimAdmissionRules = "admission-rules"
	// ClaimTeamUse is renewed by each change that counts against the limits of a team. Its key is the name of its owner, the team.
	ClaimTeamUse = "team-use"
)

var teamOrder = order[*modelv1.Team]{less: func(a, b *modelv1.Team) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 }}

// Team returns the team with the id.
func (s *Snapshot) Team(x id.ID) *modelv1.Team { return s.state.team(x[:]) }

// Teams walks all teams by id.
func (s *Snapshot) Teams() iter.Seq[*modelv1.Team] { return s.state.teams.all() }

// TeamByName returns the team with the name.
func (s *Snapshot) TeamByName(name string) *modelv1.Team {
	if t := s.TeamOf(name); t.GetSpec().GetName() == name {
		return t
	}
	return nil
}

// TeamOf returns the team that owns the services, networks, secrets, configs and volumes with a name.
func (s *Snapshot) TeamOf(name string) *modelv1.Team {
	const longestStack = 63
	for end := 1; s.hasTeams() && end <= min(len(name), longestStack); end++ {
		if end < len(name) && !teamspec.IsSeparator(name[end]) {
			continue
		}
		if x, held := s.Whole().Holder(ClaimTeamStack, strings.ToLower(name[:end])); held {
			return s.Team(x)
		}
	}
	return nil
}

// TeamOfService returns the team that owns a service.
func (s *Snapshot) TeamOfService(x id.ID) *modelv1.Team {
	if !s.hasTeams() {
		return nil
	}
	return s.TeamOf(s.Service(x).GetSpec().GetName())
}

// WithheldNames returns the names that the former team of a service was not allowed. It returns nil while a team owns the service.
func (s *Snapshot) WithheldNames(service id.ID) *modelv1.WithheldNames {
	if w := s.Service(service).GetWithheldNames(); w != nil && s.TeamOfService(service) == nil {
		return w
	}
	return nil
}

func (s *Snapshot) hasTeams() bool { return s.state.teams.trees[0].Len() > 0 }

// PutTeam writes a team. It must be new or made from the object that tx read.
func (tx *Tx) PutTeam(t *modelv1.Team) error {
	if err := tx.checkBase(KindTeam, t.GetId(), t.GetMeta()); err != nil {
		return err
	}
	t = proto.CloneOf(t)
	t.Meta = nil
	return errors.Join(tx.write(KindTeam, t.GetId(), &logv1.Operation{Op: &logv1.Operation_PutTeam{PutTeam: t}}), tx.RenewAdmissionRules())
}

// ExpectAdmissionRules makes the transaction conflict with each change of a team or of the rules for images, also with the first one.
func (tx *Tx) ExpectAdmissionRules() {
	tx.expectBase(KindClaim, ClaimKey(ClaimAdmissionRules, ""))
}

// RenewAdmissionRules makes the transaction count as such a change, see ExpectAdmissionRules.
func (tx *Tx) RenewAdmissionRules() error {
	return tx.renewClaim(ClaimAdmissionRules, "", id.Of(tx.Cluster().GetId()))
}

// RenewTeamUse makes the transaction conflict with each other one that calls it for the team. So two of them cannot
// pass a limit together.
func (tx *Tx) RenewTeamUse(t *modelv1.Team) error {
	return tx.renewClaim(ClaimTeamUse, t.GetSpec().GetName(), id.Of(t.GetId()))
}

// renewClaim expects the version of a claim, and gives it a new one.
func (tx *Tx) renewClaim(kind, key string, owner id.ID) (err error) {
	tx.expectBase(KindClaim, ClaimKey(kind, key))
	if holder, held := tx.Whole().Holder(kind, key); held {
		err = tx.Release(kind, key, holder)
	}
	return errors.Join(err, tx.Claim(kind, key, owner))
}

func (s *state) team(key []byte) *modelv1.Team {
	t, _ := s.teams.get(&modelv1.Team{Id: key})
	return t
}

// putTeam writes a team. Its name never changes, because users refer to it.
func (s *state) putTeam(t *modelv1.Team) *Conflict {
	if bad := checkID(KindTeam, t.GetId()); bad != nil {
		return bad
	}
	old := s.team(t.GetId())
	if old != nil && old.GetSpec().GetName() != t.GetSpec().GetName() {
		return conflictf(KindTeam, t.GetId(), "has the name %s, which cannot change", old.GetSpec().GetName())
	}
	if checked := t.GetCheckedIndex(); checked != 0 {
		concerned := &modelv1.TeamSpec{Stacks: slices.Concat(old.GetSpec().GetStacks(), t.GetSpec().GetStacks())}
		if s.lastWrite(concerned) > checked {
			return conflictf(KindTeam, t.GetId(), "has an object that has changed since it was checked")
		}
	}
	t.Meta = s.newMeta(old.GetMeta())
	put(s, &s.teams, t, Change{Kind: KindTeam, Key: t.GetId()})
	return nil
}

// lastWrite returns the newest index at which an object with a name of the team was written, or taken into use by any service.
func (s *state) lastWrite(team *modelv1.TeamSpec) (index uint64) {
	snap := Snapshot{state: s}
	add := func(kind logv1.Kind, key []byte, name string) {
		if !teamspec.Owns(team, name) {
			return
		}
		index = max(index, s.version(kind, key))
		for c := range snap.ClaimsOn(InUse(kind), id.Of(key).String()+"/") {
			index = max(index, c.GetVersion())
		}
	}
	for svc := range s.services.all() {
		add(KindService, svc.GetId(), svc.GetSpec().GetName())
	}
	for n := range s.networks.all() {
		add(KindNetwork, n.GetId(), n.GetSpec().GetName())
	}
	for f := range s.files.all() {
		add(KindOfFile(f.GetKind()), f.GetId(), f.GetSpec().GetName())
	}
	return index
}

// removeTeam deletes a team and its claims. Its objects stay.
func (s *state) removeTeam(x id.ID) {
	if t := s.team(x[:]); t != nil {
		drop(s, &s.teams, t, Change{Kind: KindTeam, Key: t.GetId()})
		s.dropClaimsOf(x)
	}
}
