package teams

import (
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CheckGrowth adds to c the limits that the team passes with the writes of tx. The transaction then conflicts with others of the team.
func CheckGrowth(tx *store.Tx, team *modelv1.Team, c *teamspec.Check) error {
	return checkGrowthTo(tx, team, c, UseOf(tx.Snapshot, team))
}

func checkGrowthTo(tx *store.Tx, team *modelv1.Team, c *teamspec.Check, after teamspec.Use) error {
	c.Growth(sync.OnceValue(func() teamspec.Use { return UseOf(tx.Base(), team) }), after)
	return tx.RenewTeamUse(team)
}

// Admit returns an error if the rules of a team forbid a network, secret, config or volume that tx has written.
func Admit(tx *store.Tx, kind, name string, specs ...proto.Message) error {
	return check(tx, kind, name, func(team *modelv1.Team, c *teamspec.Check) error {
		c.Settings(specs...)
		return CheckGrowth(tx, team, c)
	})
}

// AdmitFile is Admit for a new secret or config. unwritten is the size of the data that a dry run has left out.
func AdmitFile(tx *store.Tx, kind string, spec *modelv1.FileSpec, unwritten int) error {
	return check(tx, kind, spec.GetName(), func(team *modelv1.Team, c *teamspec.Check) error {
		c.Settings(spec)
		after := UseOf(tx.Snapshot, team)
		after.FileBytes += int64(unwritten)
		return checkGrowthTo(tx, team, c, after)
	})
}

// AdmitVersion is Admit for the next version of a secret or config. unwritten is as in AdmitFile.
func AdmitVersion(tx *store.Tx, kind, name string, unwritten int) error {
	return check(tx, kind, name, func(team *modelv1.Team, c *teamspec.Check) error {
		after := UseOf(tx.Snapshot, team)
		after.FileBytes += int64(unwritten)
		c.NextVersion(after)
		return tx.RenewTeamUse(team)
	})
}

func check(tx *store.Tx, kind, name string, run func(*modelv1.Team, *teamspec.Check) error) error {
	tx.ExpectAdmissionRules()
	team := tx.TeamOf(name)
	if team == nil {
		return CheckName(tx.Snapshot, kind, name)
	}
	c := NewCheck(tx.Snapshot, team, name)
	if err := run(team, c); err != nil {
		return err
	}
	return Refusal(kind, name, c)
}
