package user

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "ID", Header: "ID"}, {Field: "Name", Header: "NAME"}, {Field: "Role", Header: "ROLE"},
		{Field: "Created", Header: "CREATED"}, {Field: "Expires", Header: "EXPIRES"}, {Field: "Subject", Header: "SUBJECT"},
	},
	Default: []formatter.Cell{
		{Text: "{{.ID}}", Short: "{{truncate .ID 12}}"},
		{Text: "{{.Name}}", MinWidth: 12},
		{Text: "{{.Role}}", MinWidth: 20},
		{Text: "{{.Created}}", DropOrder: 1},
		{Text: "{{.Expires}}"},
	},
	Quiet: "ID",
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the users and the logins",
		Flags:   append(formatter.ListFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			users, err := conn.ListUsers(ctx, api)
			if err != nil {
				return err
			}
			return table.Print(s.Out, formatter.OptionsFrom(s, c), rows(users))
		}),
	}
}

func rows(list *controlv1.ListUsersResponse) []formatter.Row {
	users, now, isLockedOut := list.GetUsers(), time.Unix(0, list.GetNow()), formatter.LockedOut(list)
	slices.SortFunc(users, func(a, b *modelv1.User) int { return natural.Compare(a.GetName(), b.GetName()) })
	out := make([]formatter.Row, 0, len(users))
	for _, u := range users {
		end := expires(formatter.UserEnd(u), time.Unix(0, cmp.Or(list.GetClock(), list.GetNow())))
		if isLockedOut(u) {
			end = "locked out"
		}
		out = append(out, formatter.Row{
			"ID": formatter.ID(u.GetId()), "Name": u.GetName(), "Role": formatter.UserRole(u.GetRole(), u.GetGrants(), u.GetSecrets()...),
			"Created": formatter.FormatDuration(max(0, now.Sub(time.Unix(0, u.GetMeta().GetCreatedAt())))) + " ago",
			"Expires": end, "Subject": u.GetLogin().GetSubject(),
		})
	}
	return out
}

// expires formats the expiry time of a certificate for lists.
func expires(notAfter int64, now time.Time) string {
	left := time.Unix(0, notAfter).Sub(now)
	if left < 0 {
		return "expired " + formatter.FormatDuration(-left) + " ago"
	}
	return "in " + formatter.FormatDuration(left)
}
