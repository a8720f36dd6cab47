// Package role implements "ctl role", which shows what each user role permits.
//
// It owns the output formats. The permissions come from the policies in internal/rpc,
// which are compiled into ctl, so no manager is contacted.
package role

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Command returns "ctl role".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "role",
		Usage:       "show the permissions of user roles",
		Subcommands: []*cli.Command{inspect(s), ls(s)},
	}
}

// summaries describe the purpose of each role.
var summaries = map[modelv1.UserRole]string{
	modelv1.UserRole_USER_ROLE_DISCOVERY: "see names, labels, states, addresses and ports, for programs such as Traefik",
	modelv1.UserRole_USER_ROLE_VIEWER:    "read everything except tokens, keys and users",
	modelv1.UserRole_USER_ROLE_OPERATOR:  "read, and manage services",
	modelv1.UserRole_USER_ROLE_SUPPLIER:  "replace the data of the secrets that --secret names, for jobs",
	modelv1.UserRole_USER_ROLE_ROTATOR:   "replace join tokens, the unlock key and the root CA, for jobs",
	modelv1.UserRole_USER_ROLE_ADMIN:     "everything",

	modelv1.UserRole_USER_ROLE_TEAM_VIEWER:   "a viewer with --team: read the objects of the team",
	modelv1.UserRole_USER_ROLE_TEAM_OPERATOR: "an operator with --team: read, and manage the services of the team",
}

func roles() []modelv1.UserRole {
	return append(rpc.Roles(), modelv1.UserRole_USER_ROLE_TEAM_VIEWER, modelv1.UserRole_USER_ROLE_TEAM_OPERATOR)
}

func permits(r modelv1.UserRole, a rpc.Action) bool {
	return a.AllowedFor(r) || a.Teams && a.AllowedFor(rpc.RoleInTeam(r))
}

var table = formatter.Table{
	Columns: []formatter.Column{{Field: "Name", Header: "NAME"}, {Field: "Deeds", Header: "PERMISSIONS"}, {Field: "Summary", Header: "DESCRIPTION"}},
	Default: []formatter.Cell{{Text: "{{.Name}}"}, {Text: "{{.Deeds}}"}, {Text: "{{.Summary}}", MinWidth: 20}},
	Quiet:   "Name",
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the roles",
		Flags:   formatter.ListFlags(),
		Action: func(c *cli.Context) error {
			var rows []formatter.Row
			for _, r := range rpc.Roles() {
				o, err := newObject(r)
				if err != nil {
					return err
				}
				rows = append(rows, formatter.Row{"Name": o.Name, "Deeds": len(o.Deeds), "Summary": o.Summary})
			}
			return table.Print(s.Out, formatter.OptionsFrom(s, c), rows)
		},
	}
}

// object is a role as inspect prints it. Fields are added but never removed.
type object struct {
	Name    string
	Summary string
	Deeds   []permission
}

// permission is one permission of a role: a method, described as in error messages.
type permission struct {
	May    string
	Method string
	// Limit describes the part that the role may not use. It is empty if there is no
	// limit.
	Limit string `json:",omitempty"`
}

func newObject(r modelv1.UserRole) (object, error) {
	o := object{Name: rpc.RoleName(r), Summary: summaries[r]}
	all, err := rpc.Actions(&controlv1.Control_ServiceDesc)
	if err != nil {
		return o, err
	}
	for _, a := range all {
		if !permits(r, a) {
			continue
		}
		limit := a.Limit
		if r == modelv1.UserRole_USER_ROLE_ADMIN {
			limit = ""
		}
		o.Deeds = append(o.Deeds, permission{May: a.Description, Method: a.Method, Limit: limit})
	}
	return o, nil
}

func inspect(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "inspect",
		Usage:     "list each permission of roles",
		ArgsUsage: "ROLE...",
		Flags:     formatter.InspectFlags(),
		Before: func(c *cli.Context) error {
			if !c.Args().Present() {
				return iostreams.WithHint(iostreams.UsageError("role inspect: no role given"), `"ctl role ls" lists them`)
			}
			return formatter.CheckInspect(c)
		},
		Action: func(c *cli.Context) error {
			var found []object
			for _, name := range c.Args().Slice() {
				o, err := find(name)
				if err != nil {
					return err
				}
				found = append(found, o)
			}
			return formatter.Objects(s.Out, c, found, pretty)
		},
	}
}

func find(name string) (object, error) {
	var names []string
	for _, r := range roles() {
		if rpc.RoleName(r) == name {
			return newObject(r)
		}
		names = append(names, rpc.RoleName(r))
	}
	return object{}, iostreams.WithHint(fmt.Errorf("there is no role %q", name), "roles are "+strings.Join(names, ", "))
}

func pretty(o object) *formatter.Details {
	det := &formatter.Details{}
	det.Field("Name", o.Name)
	det.Field("Description", o.Summary)
	det.Block("Permissions", func(details *formatter.Details) {
		for _, d := range o.Deeds {
			if d.Limit != "" {
				details.Line(d.May + ": " + d.Limit)
				continue
			}
			details.Line(d.May)
		}
	})
	return det
}
