package token

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// object is a token as inspect prints it. Fields are added but never removed.
type object struct {
	ID          string
	CreatedAt   *time.Time `json:",omitempty"`
	CreatedBy   string
	Description string
	Role        string
	Status      string
	ExpiresAt   *time.Time `json:",omitempty"`
	EndedAt     *time.Time `json:",omitempty"`
	EndReason   string     `json:",omitempty"`
	Uses        uint32
	Name        string            `json:",omitempty"`
	From        []string          `json:",omitempty"`
	Labels      map[string]string `json:",omitempty"`
	Approve     bool
	GoneAfter   time.Duration `json:",omitempty"`
	UsedBy      []use
}

// use is one node that joined with the token.
type use struct {
	Node      string
	Hostname  string
	From      string
	At        *time.Time
	Key       string
	Verdict   string
	DecidedBy string `json:",omitempty"`
}

var verdicts = map[modelv1.TokenVerdict]string{
	modelv1.TokenVerdict_TOKEN_VERDICT_UNSPECIFIED: "let in",
	modelv1.TokenVerdict_TOKEN_VERDICT_PENDING:     "waits to be accepted",
	modelv1.TokenVerdict_TOKEN_VERDICT_REJECTED:    "rejected",
	modelv1.TokenVerdict_TOKEN_VERDICT_LAPSED:      "not accepted in time",
}

func newObject(t *modelv1.JoinToken, now time.Time) object {
	o := object{
		ID: formatter.ID(t.GetId()), CreatedAt: formatter.Time(t.GetMeta().GetCreatedAt()), CreatedBy: t.GetCreatedBy(),
		Description: t.GetDescription(), Role: role(t.GetRole()), Status: formatter.TokenStatus(t, now),
		ExpiresAt: formatter.Time(t.GetExpiresAt()), EndedAt: formatter.Time(t.GetEndedAt()), EndReason: t.GetEndReason(),
		Uses: t.GetUses(), Name: t.GetName(), From: t.GetFrom(), Labels: t.GetLabels(), Approve: t.GetApprove(), UsedBy: []use{},
		GoneAfter: time.Duration(t.GetGoneAfter()),
	}
	for _, u := range t.GetUsed() {
		key, err := ca.DigestFromBytes(u.GetKey())
		fingerprint := ""
		if err == nil {
			fingerprint = key.Fingerprint()
		}
		o.UsedBy = append(o.UsedBy, use{Node: formatter.ID(u.GetNode()), Hostname: u.GetHostname(), From: u.GetFrom(),
			At: formatter.Time(u.GetAt()), Key: fingerprint, Verdict: verdicts[u.GetVerdict()], DecidedBy: u.GetDecidedBy()})
	}
	return o
}

func inspect(s *iostreams.Streams) *cli.Command {
	return objects.Inspect[object]{
		Usage: "show details of join tokens, with the nodes that used them", ArgsUsage: "TOKEN...", Before: needTokens, Pretty: pretty,
		Get: func(ctx context.Context, api *conn.Conn, ref string) (object, error) {
			resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetToken, &controlv1.GetTokenRequest{Ref: ref})
			return newObject(resp.GetToken(), time.Unix(0, resp.GetNow())), err
		},
	}.Command(s)
}

func pretty(o object) *formatter.Details {
	d := &formatter.Details{}
	d.Field("ID", o.ID)
	d.Field("Description", o.Description)
	d.Field("Role", o.Role)
	d.Field("Status", o.Status)
	d.Field("Created by", o.CreatedBy)
	if o.ExpiresAt != nil {
		d.Field("Expires", o.ExpiresAt.Format(time.RFC3339))
	}
	d.Field("End reason", o.EndReason)
	d.Field("Host name", o.Name)
	d.Items("From", o.From)
	d.Items("Labels", formatter.Labels(o.Labels))
	if o.GoneAfter != 0 {
		d.Field("Gone after", o.GoneAfter.String())
	}
	d.Field("Uses", fmt.Sprintf("%d of %d", len(o.UsedBy), o.Uses))
	for _, u := range o.UsedBy {
		d.Block("Used by "+u.Hostname, func(det *formatter.Details) {
			det.Field("Node", u.Node)
			det.Field("From", u.From)
			det.Field("At", u.At.Format(time.RFC3339))
			det.Field("Key", u.Key)
			det.Field("Verdict", u.Verdict)
			det.Field("Decided by", u.DecidedBy)
		})
	}
	return d
}
