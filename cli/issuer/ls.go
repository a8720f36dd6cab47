package issuer

import (
	"context"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "ID", Header: "ID"}, {Field: "Name", Header: "NAME"}, {Field: "For", Header: "FOR"}, {Field: "URL", Header: "URL"}, {Field: "Audience", Header: "AUDIENCE"},
		{Field: "Rules", Header: "RULES"}, {Field: "Logins", Header: "LOGINS"}, {Field: "Keys", Header: "KEYS"}, {Field: "Address", Header: "ADDRESS"},
	},
	Default: []formatter.Cell{
		{Text: "{{.Name}}"},
		{Text: "{{.For}}", DropOrder: 2},
		{Text: "{{.URL}}", MinWidth: 20},
		{Text: "{{.Audience}}"},
		{Text: "{{.Rules}}", DropOrder: 3},
		{Text: "{{.Logins}}", DropOrder: 1},
		{Text: "{{.Keys}}"},
	},
	Quiet: "ID",
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the issuers, and show the address for logins",
		Flags:   append(formatter.ListFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			resp, err := conn.Read(ctx, api, controlv1.ControlClient.ListIssuers, &controlv1.ListIssuersRequest{})
			if err != nil {
				return err
			}
			address := conn.FormatLoginAddress(resp.GetAddress())
			var rows []formatter.Row
			for _, v := range resp.GetIssuers() {
				spec := v.GetIssuer().GetSpec()
				rows = append(rows, formatter.Row{
					"ID": formatter.ID(v.GetIssuer().GetId()), "Name": spec.GetName(), "For": holders(spec), "URL": spec.GetUrl(), "Audience": v.GetAudience(),
					"Rules": strconv.Itoa(int(v.GetRules())), "Logins": strconv.Itoa(int(v.GetLogins())), "Keys": keysText(v, s.Now()), "Address": address,
				})
				if text := v.GetIssuer().GetFetched().GetError(); text != "" {
					s.Warn("the leader cannot fetch the keys of issuer " + spec.GetName() + ": " + text)
				}
			}
			if err := table.Print(s.Out, formatter.OptionsFrom(s, c), rows); err != nil {
				return err
			}
			if len(rows) > 0 && !c.Bool("quiet") && !c.IsSet("format") {
				s.Info("people and jobs log in with: ctl login %s", address)
			}
			return nil
		}),
	}
}

// holders says whose tokens an issuer signs.
func holders(spec *modelv1.IssuerSpec) string {
	if spec.GetClientId() == "" {
		return "jobs"
	}
	return "people"
}

func keysText(v *controlv1.IssuerView, now time.Time) string {
	if v.GetKeysGiven() {
		return "given"
	}
	if v.GetIssuer().GetFetched() == nil {
		return "of this swarm"
	}
	return "fetched " + formatter.FormatDuration(max(0, now.Sub(time.Unix(0, v.GetIssuer().GetFetched().GetAt())))) + " ago"
}
