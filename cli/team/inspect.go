package team

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// object is a team as inspect prints it. Fields are added but never removed.
type object struct {
	ID               string
	Version          version
	CreatedAt        *time.Time `json:",omitempty"`
	UpdatedAt        *time.Time `json:",omitempty"`
	Name             string
	Stacks           []string
	Allow            []string
	Constraints      []string
	Limits, Use      amounts
	ChangesPerSecond uint32
	Objects          []owned
	// Users are shown to admins only.
	Users []string `json:",omitempty"`
}

type version struct{ Index uint64 }

type amounts struct{ Tasks, MemoryBytes, NanoCPUs, Objects, FileBytes, Ports int64 }

type owned struct{ Kind, Name string }

func newAmounts(a *modelv1.TeamAmounts) amounts {
	return amounts{a.GetTasks(), a.GetMemoryBytes(), a.GetNanoCpus(), a.GetObjects(), a.GetFileBytes(), a.GetPorts()}
}

func newObject(resp *controlv1.GetTeamResponse) any {
	t := resp.GetTeam().GetTeam()
	o := object{
		ID: formatter.ID(t.GetId()), Version: version{t.GetMeta().GetVersion()},
		CreatedAt: formatter.Time(t.GetMeta().GetCreatedAt()), UpdatedAt: formatter.Time(t.GetMeta().GetUpdatedAt()),
		Name: t.GetSpec().GetName(), Stacks: t.GetSpec().GetStacks(), Allow: append([]string{}, t.GetSpec().GetAllow()...), Constraints: t.GetSpec().GetConstraints(),
		Limits: newAmounts(t.GetSpec().GetLimits()), Use: newAmounts(resp.GetTeam().GetUse()), ChangesPerSecond: t.GetSpec().GetChangesPerSecond(),
		Objects: []owned{}, Users: resp.GetUsers(),
	}
	for _, one := range resp.GetObjects() {
		o.Objects = append(o.Objects, owned{one.GetKind(), one.GetName()})
	}
	return o
}

func inspect(s *iostreams.Streams) *cli.Command {
	return objects.Inspect[*controlv1.GetTeamResponse]{
		Usage: "show the settings, use and objects of teams", ArgsUsage: "TEAM...", Before: objects.Required("team", listHint), Object: newObject, Pretty: pretty,
		Get: func(ctx context.Context, api *conn.Conn, ref string) (*controlv1.GetTeamResponse, error) {
			resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetTeam, &controlv1.GetTeamRequest{Ref: ref})
			return resp, err
		},
	}.Command(s)
}

func pretty(resp *controlv1.GetTeamResponse) *formatter.Details {
	d, t := &formatter.Details{}, resp.GetTeam().GetTeam()
	d.Field("ID", formatter.ID(t.GetId()))
	d.Field("Name", t.GetSpec().GetName())
	d.Field("Stacks", strings.Join(t.GetSpec().GetStacks(), ", "))
	d.Field("Users", strings.Join(resp.GetUsers(), ", "))
	d.Items("Constraints", t.GetSpec().GetConstraints())
	d.Items("Allowed", t.GetSpec().GetAllow())
	d.Block("Limits", func(det *formatter.Details) {
		for _, l := range teamspec.Limits {
			det.Field(limits[l.Flag].field, useAndLimit(resp.GetTeam(), l, " of "))
		}
		det.Field("Changes", fmt.Sprintf("%d a second", t.GetSpec().GetChangesPerSecond()))
	})
	d.Items("Objects", objectNames(resp.GetObjects()))
	return d
}

// objectNames returns "KIND NAME" for each object.
func objectNames(all []*controlv1.TeamObject) (names []string) {
	for _, o := range all {
		names = append(names, o.GetKind()+" "+o.GetName())
	}
	return names
}
