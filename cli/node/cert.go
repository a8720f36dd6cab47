package node

import (
	"context"
	"encoding/hex"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var certTable = formatter.Table{
	Columns: []formatter.Column{
		{Field: "Node", Header: "NODE"}, {Field: "Hostname", Header: "HOSTNAME"}, {Field: "Role", Header: "ROLE"},
		{Field: "Serial", Header: "SERIAL"}, {Field: "Generation", Header: "GENERATION"}, {Field: "Status", Header: "STATUS"},
		{Field: "Expires", Header: "EXPIRES"}, {Field: "Renews", Header: "RENEWS"},
		{Field: "NotBefore", Header: "NOT BEFORE"}, {Field: "NotAfter", Header: "NOT AFTER"},
		{Field: "RenewsFrom", Header: "RENEWS FROM"}, {Field: "RenewsBy", Header: "RENEWS BY"},
		{Field: "Superseded", Header: "SUPERSEDED"}, {Field: "Issuer", Header: "ISSUER"}, {Field: "Key", Header: "KEY"},
	},
	Default: []formatter.Cell{
		{Text: "{{.Hostname}}", MinWidth: 12}, {Text: "{{.Serial}}", Short: "{{truncate .Serial 12}}", DropOrder: 4},
		{Text: "{{.Role}}", DropOrder: 1}, {Text: "{{.Status}}"}, {Text: "{{.Expires}}"}, {Text: "{{.Renews}}", DropOrder: 2},
		{Text: "{{truncate .Issuer 12}}", DropOrder: 3},
	},
	Quiet: "Serial",
}

func cert(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "cert",
		Usage:       "list the certificates of nodes",
		Subcommands: []*cli.Command{certLs(s)},
	}
}

func certLs(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "ls",
		Aliases:   []string{"list"},
		Usage:     "list the current and previous certificates of nodes",
		ArgsUsage: "[self|NODE...]",
		Flags:     append(formatter.ListFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			nodes, clock, missing, err := certNodes(ctx, api, c.Args().Slice())
			if err != nil {
				return err
			}
			if err := certTable.Print(s.Out, formatter.OptionsFrom(s, c), certRows(nodes, clock)); err != nil {
				return err
			}
			return missing
		}),
	}
}

// certNodes returns the nodes that refs name, or all nodes if refs is empty. clock is the
// time at the manager that answered. missing lists the refs that match no node.
func certNodes(ctx context.Context, api *conn.Conn, refs []string) (nodes []*modelv1.Node, clock time.Time, missing, err error) {
	if len(refs) == 0 {
		views, clock, err := conn.ListNodes(ctx, api, nil)
		slices.SortStableFunc(views, func(a, b *controlv1.NodeView) int { return natural.Compare(hostname(a), hostname(b)) })
		for _, v := range views {
			nodes = append(nodes, v.GetNode())
		}
		return nodes, time.Unix(0, clock), nil, err
	}
	missing = conn.Each(ctx, refs, func(ctx context.Context, ref string) error {
		resp, err := get(ctx, api, ref)
		if err == nil {
			nodes, clock = append(nodes, resp.GetNode().GetNode()), time.Unix(0, resp.GetClock())
		}
		return err
	})
	return nodes, clock, missing, nil
}

// certRows returns a row for each node's current certificate and one for its previous
// certificate.
func certRows(nodes []*modelv1.Node, clock time.Time) []formatter.Row {
	var rows []formatter.Row
	for _, n := range nodes {
		for _, c := range []*modelv1.Certificate{n.GetCurrent(), n.GetPrevious()} {
			if c != nil {
				rows = append(rows, certRow(n, c, clock))
			}
		}
	}
	return rows
}

func certRow(n *modelv1.Node, c *modelv1.Certificate, clock time.Time) formatter.Row {
	row := formatter.Row{
		"Node": formatter.ID(n.GetId()), "Hostname": n.GetDescription().GetHostname(), "Role": role(c.GetRole()),
		"Serial": hex.EncodeToString(c.GetSerial()), "Generation": c.GetGeneration(), "Status": certStatus(n, c, clock),
		"Expires": "", "Renews": "", "RenewsFrom": "", "RenewsBy": "",
		"NotBefore": timestamp(c.GetNotBefore()), "NotAfter": timestamp(c.GetNotAfter()), "Superseded": timestamp(c.GetSupersededAt()),
		"Issuer": hex.EncodeToString(c.GetIssuer()), "Key": digest(c.GetKeySha256()),
	}
	if c.GetNotAfter() == 0 {
		return row
	}
	end := time.Unix(0, c.GetNotAfter())
	row["Expires"] = relativeTime(end, clock)
	if c == n.GetCurrent() && c.GetIssuedAt() != 0 {
		from, by := ca.RenewWindow(time.Unix(0, c.GetIssuedAt()), end)
		row["RenewsFrom"], row["RenewsBy"] = timestamp(from.UnixNano()), timestamp(by.UnixNano())
		row["Renews"] = renewalTime(from, by, clock)
	}
	return row
}

// certStatus returns the status of a certificate as one word.
func certStatus(n *modelv1.Node, c *modelv1.Certificate, clock time.Time) string {
	switch {
	case c.GetGeneration() <= n.GetRevoked():
		return "revoked"
	case c != n.GetCurrent():
		return "superseded"
	case c.GetNotAfter() != 0 && clock.UnixNano() > c.GetNotAfter():
		return "expired"
	case clock.UnixNano() < c.GetNotBefore():
		return "not valid yet"
	}
	return "live"
}

// renewalTime returns when a node will renew its certificate. The node chooses a random time
// between from and by.
func renewalTime(from, by, clock time.Time) string {
	switch {
	case clock.After(by):
		return "overdue by " + formatter.FormatDuration(clock.Sub(by))
	case clock.After(from):
		return "within " + formatter.FormatDuration(by.Sub(clock))
	}
	return "in " + formatter.FormatDuration(from.Sub(clock)) + " to " + formatter.FormatDuration(by.Sub(clock))
}

// relativeTime formats a time relative to clock: "in 3 days", "2 hours ago".
func relativeTime(at, clock time.Time) string {
	if d := at.Sub(clock); d >= 0 {
		return "in " + formatter.FormatDuration(d)
	}
	return formatter.FormatDuration(clock.Sub(at)) + " ago"
}

// timestamp formats a time for scripts, "" for zero.
func timestamp(ns int64) string {
	if ns == 0 {
		return ""
	}
	return time.Unix(0, ns).UTC().Format(time.RFC3339)
}
