package service

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/servicespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// identityOptions are those of a template.
type identityOptions struct {
	UID     *uint32         `json:",omitempty"`
	GID     *uint32         `json:",omitempty"`
	Mode    uint32          `json:",omitempty"`
	Signal  string          `json:",omitempty"`
	Command string          `json:",omitempty"`
	Expiry  time.Duration   `json:",omitempty"`
	Login   bool            `json:",omitempty"`
	Tokens  []identityToken `json:",omitempty"`
}

type identityToken struct {
	Name     string
	Audience []string
}

func newIdentityOptions(i *modelv1.ServiceIdentity) *identityOptions {
	if i == nil {
		return nil
	}
	out := &identityOptions{UID: i.Uid, GID: i.Gid, Mode: i.GetMode(), Signal: i.GetSignal(), Command: i.GetCommand(), Expiry: time.Duration(i.GetExpiry()), Login: i.GetLogin()}
	for _, t := range i.GetTokens() {
		out.Tokens = append(out.Tokens, identityToken{t.GetName(), t.GetAudience()})
	}
	return out
}

// identityNames are those in the certificates of a service.
type identityNames struct {
	SpiffeID, CommonName string
	// DNSNames are in the certificates of all tasks.
	DNSNames []string
	// Hostname is the host name of the template, with its placeholders, if the certificate of each task has the task's host name.
	Hostname string `json:",omitempty"`
}

func newIdentityNames(v *controlv1.ServiceView) *identityNames {
	n, host := v.GetIdentity(), v.GetTemplate().GetContainer().GetHostname()
	if n == nil {
		return nil
	}
	out := &identityNames{SpiffeID: n.GetSpiffeId(), CommonName: n.GetCommonName()}
	for _, name := range n.GetDnsNames() {
		if strings.EqualFold(name, host) {
			out.Hostname = host
		}
		if !servicespec.HasPlaceholders(name) {
			out.DNSNames = append(out.DNSNames, name)
		}
	}
	return out
}

func prettyIdentity(d *formatter.Details, v *controlv1.ServiceView) {
	i := v.GetTemplate().GetIdentity()
	if i == nil {
		return
	}
	service, names := v.GetService().GetSpec().GetName(), cmp.Or(newIdentityNames(v), &identityNames{})
	d.Field("SPIFFE ID", names.SpiffeID)
	d.Field("DNS Names", strings.Join(names.DNSNames, " "))
	if host := v.GetTemplate().GetContainer().GetHostname(); names.Hostname != "" {
		d.Field("Host Name", host+", in the certificate of each task")
	} else if host != "" {
		d.Field("Host Name", host+", missing from certificates; see ctl explain "+service)
	}
	d.Field("Options", strings.Join(identityspec.Options(i), ","))
	d.Field("Command", i.GetCommand())
	for _, t := range i.GetTokens() {
		d.Field("Token", fmt.Sprintf("%s, for %s", t.GetName(), strings.Join(t.GetAudience(), " ")))
	}
	d.Field("Certificates", "see ctl service cert ls "+service)
}

var certificateTable = formatter.Table{
	Columns: []formatter.Column{
		{Field: "ID", Header: "ID"}, {Field: "Name", Header: "NAME"}, {Field: "Node", Header: "NODE"}, {Field: "Serial", Header: "SERIAL"}, {Field: "State", Header: "STATE"},
		{Field: "Expires", Header: "EXPIRES"}, {Field: "ExpiresAt", Header: "EXPIRES AT"}, {Field: "Error", Header: "ERROR"},
	},
	Default: []formatter.Cell{
		{Text: "{{.ID}}", DropOrder: 2}, {Text: "{{.Name}}"}, {Text: "{{.Node}}"}, {Text: "{{.Serial}}", DropOrder: 1}, {Text: "{{.State}}"}, {Text: "{{.Expires}}"}, {Text: "{{.Error}}", MinWidth: 30},
	},
	Quiet: "ID",
}

func cert(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "cert",
		Usage: "show the certificates of services with --identity",
		Subcommands: []*cli.Command{{
			Name:      "ls",
			Aliases:   []string{"list"},
			Usage:     "list the certificate of each task, or why it has none",
			ArgsUsage: "[SERVICE]",
			Description: "The manager asks the nodes. STATE is valid; reserve, if no manager has renewed the certificate and the task uses the fallback certificate that its node has kept; " +
				"expired, also with the trust in its root; none; or unknown, if the node does not answer.",
			Flags:  append(formatter.ListFlags(), conn.TimeoutFlag(conn.AnswerTimeout)),
			Action: conn.With(s, listCertificates),
		}},
	}
}

func listCertificates(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.ListServiceCertificates, &controlv1.ListServiceCertificatesRequest{Ref: c.Args().First()})
	if err != nil {
		return err
	}
	s := api.Streams()
	var rows []formatter.Row
	for _, v := range resp.GetCertificates() {
		x := v.GetCertificate()
		rows = append(rows, formatter.Row{
			"ID": formatter.ShortID(x.GetTask()), "Name": v.GetTaskName(), "Node": v.GetNodeName(), "Serial": x.GetSerial(), "State": formatter.CertificateState(x),
			"Expires": untilEnd(x.GetNotAfter(), s.Now()), "ExpiresAt": formatter.FormatTime(x.GetNotAfter()), "Error": x.GetFault(),
		})
	}
	if err := certificateTable.Print(s.Out, formatter.OptionsFrom(s, c), rows); err != nil {
		return err
	}
	if len(rows) == 0 && !c.Bool("quiet") && !c.IsSet("format") {
		s.Info(`no task with an identity is meant to run; "ctl service update --identity SERVICE" gives one to a service`)
	}
	return nil
}

// untilEnd returns "in 40 minutes" or "2 hours ago", and "" for the time 0.
func untilEnd(at int64, now time.Time) string {
	switch left := time.Unix(0, at).Sub(now); {
	case at == 0:
		return ""
	case left < 0:
		return formatter.FormatDuration(-left) + " ago"
	default:
		return "in " + formatter.FormatDuration(left)
	}
}
