package token

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "ID", Header: "ID"}, {Field: "Role", Header: "ROLE"}, {Field: "Status", Header: "STATUS"}, {Field: "Uses", Header: "USES"},
		{Field: "Expires", Header: "EXPIRES"}, {Field: "Created", Header: "CREATED"}, {Field: "CreatedBy", Header: "CREATED BY"},
		{Field: "Description", Header: "DESCRIPTION"},
	},
	Default: []formatter.Cell{
		{Text: "{{.ID}}", Short: "{{truncate .ID 12}}"},
		{Text: "{{.Role}}"}, {Text: "{{.Status}}"}, {Text: "{{.Uses}}"}, {Text: "{{.Expires}}", DropOrder: 2},
		{Text: "{{.Created}}", DropOrder: 1}, {Text: "{{.Description}}", MinWidth: 12, DropOrder: 3},
	},
	Quiet: "ID",
}

// filters are the filters of a list of tokens.
var filters = map[string]func(t *modelv1.JoinToken, now time.Time, want string) bool{
	"id": func(t *modelv1.JoinToken, _ time.Time, want string) bool {
		return strings.HasPrefix(formatter.ID(t.GetId()), want)
	},
	"role": func(t *modelv1.JoinToken, _ time.Time, want string) bool { return role(t.GetRole()) == want },
	"status": func(t *modelv1.JoinToken, now time.Time, want string) bool {
		return formatter.TokenStatus(t, now) == want
	},
	"label": func(t *modelv1.JoinToken, _ time.Time, want string) bool {
		key, value, whole := strings.Cut(want, "=")
		have, ok := t.GetLabels()[key]
		return ok && (!whole || have == value)
	},
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the join tokens, including those that recently became invalid",
		Flags: append(formatter.ListFlags(),
			&cli.StringSliceFlag{Name: "filter", Aliases: []string{"f"}, Usage: "show only tokens that match `KEY=VALUE`; KEY is id, label, role or status (active, used, expired, revoked)"},
			conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Before: func(c *cli.Context) error {
			_, err := parseFilters(c)
			return err
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			passes, err := parseFilters(c)
			if err != nil {
				return err
			}
			tokens, now, err := conn.ListTokens(ctx, api)
			if err != nil {
				return err
			}
			return table.Print(s.Out, formatter.OptionsFrom(s, c), rows(tokens, time.Unix(0, now), passes))
		}),
	}
}

// parseFilters parses the filters. A token must match one value of each key.
func parseFilters(c *cli.Context) (func(t *modelv1.JoinToken, now time.Time) bool, error) {
	want := make(map[string][]string)
	for _, text := range c.StringSlice("filter") {
		key, value, ok := strings.Cut(text, "=")
		if filters[key] == nil || !ok || value == "" {
			return nil, iostreams.WithHint(iostreams.UsageError("swarm token ls: filter %q: want KEY=VALUE", text), "filters are id, label, role, status")
		}
		want[key] = append(want[key], value)
	}
	return func(t *modelv1.JoinToken, now time.Time) bool {
		for key, values := range want {
			if !slices.ContainsFunc(values, func(v string) bool { return filters[key](t, now, v) }) {
				return false
			}
		}
		return true
	}, nil
}

// rows returns the tokens in the order of their creation.
func rows(tokens []*modelv1.JoinToken, now time.Time, passes func(*modelv1.JoinToken, time.Time) bool) []formatter.Row {
	tokens = slices.Clone(tokens)
	slices.SortStableFunc(tokens, func(a, b *modelv1.JoinToken) int {
		return cmp.Compare(a.GetMeta().GetCreatedAt(), b.GetMeta().GetCreatedAt())
	})
	out := make([]formatter.Row, 0, len(tokens))
	for _, t := range tokens {
		if !passes(t, now) {
			continue
		}
		out = append(out, formatter.Row{
			"ID": formatter.ID(t.GetId()), "Role": role(t.GetRole()), "Status": formatter.TokenStatus(t, now),
			"Uses":    fmt.Sprintf("%d/%d", len(t.GetUsed()), t.GetUses()),
			"Expires": expires(t.GetExpiresAt(), now), "Created": formatter.Ago(t.GetMeta().GetCreatedAt(), now.UnixNano()),
			"CreatedBy": t.GetCreatedBy(), "Description": t.GetDescription(),
		})
	}
	return out
}

// expires formats the expiry time of a token for lists.
func expires(at int64, now time.Time) string {
	left := time.Unix(0, at).Sub(now)
	if left < 0 {
		return formatter.FormatDuration(-left) + " ago"
	}
	return "in " + formatter.FormatDuration(left)
}
