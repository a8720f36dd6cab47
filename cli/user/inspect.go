package user

import (
	"context"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// object is a user as inspect prints it. Fields are added but never removed.
type object struct {
	ID          string
	Version     version
	CreatedAt   *time.Time `json:",omitempty"`
	UpdatedAt   *time.Time `json:",omitempty"`
	CreatedBy   string
	Name        string
	Role        string
	Teams       map[string]string `json:",omitempty"` // the role in each team
	Secrets     []string          `json:",omitempty"` // of a supplier
	TTL         time.Duration
	Certificate certificate
	Login       *login `json:",omitempty"`
}

type login struct {
	IssuerID, Subject string
	Rules             []string
	Claims            map[string]string
	EndsAt            *time.Time
}

func newLogin(l *modelv1.Login) *login {
	if l == nil {
		return nil
	}
	out := &login{IssuerID: formatter.ID(l.GetIssuer()), Subject: l.GetSubject(), Claims: l.GetClaims(), EndsAt: formatter.Time(l.GetEndsAt())}
	for _, rule := range l.GetRules() {
		out.Rules = append(out.Rules, formatter.ID(rule))
	}
	return out
}

type version struct{ Index uint64 }

type certificate struct {
	Generation uint64
	Serial     string
	KeySHA256  string
	NotBefore  *time.Time
	NotAfter   *time.Time
	LockedOut  bool `json:",omitempty"` // a root rotation or a recovery has ended the certificate
}

func newObject(u *modelv1.User, lockedOut bool) object {
	c := u.GetCurrent()
	return object{
		ID: formatter.ID(u.GetId()), Version: version{u.GetMeta().GetVersion()},
		CreatedAt: formatter.Time(u.GetMeta().GetCreatedAt()), UpdatedAt: formatter.Time(u.GetMeta().GetUpdatedAt()),
		CreatedBy: u.GetCreatedBy(), Name: u.GetName(), Role: rpc.RoleName(u.GetRole()), Teams: formatter.TeamRoles(u.GetGrants()),
		Secrets: u.GetSecrets(), TTL: time.Duration(u.GetTtl()), Login: newLogin(u.GetLogin()),
		Certificate: certificate{Generation: c.GetGeneration(), Serial: hex.EncodeToString(c.GetSerial()), KeySHA256: hex.EncodeToString(c.GetKeySha256()),
			NotBefore: formatter.Time(c.GetNotBefore()), NotAfter: formatter.Time(c.GetNotAfter()), LockedOut: lockedOut},
	}
}

func inspect(s *iostreams.Streams) *cli.Command {
	return objects.Inspect[object]{
		Usage: "show details of users", ArgsUsage: "USER...", Before: needUsers, Pretty: pretty,
		Get: func(ctx context.Context, api *conn.Conn, ref string) (object, error) {
			resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetUser, &controlv1.GetUserRequest{Ref: ref})
			return newObject(resp.GetUser(), resp.GetLockedOut()), err
		},
	}.Command(s)
}

func pretty(o object) *formatter.Details {
	d := &formatter.Details{}
	d.Field("ID", o.ID)
	d.Field("Name", o.Name)
	d.Field("Role", o.Role)
	if len(o.Secrets) > 0 {
		d.Field("Secrets", strings.Join(o.Secrets, ", "))
	}
	d.Block("Teams", func(det *formatter.Details) {
		for _, team := range slices.Sorted(maps.Keys(o.Teams)) {
			det.Field(team, o.Teams[team])
		}
	})
	d.Field("Created by", o.CreatedBy)
	if l := o.Login; l != nil {
		d.Block("Login", func(det *formatter.Details) {
			det.Field("Subject", l.Subject)
			det.Field("Rules", strings.Join(l.Rules, ", "))
			for _, name := range slices.Sorted(maps.Keys(l.Claims)) {
				det.Field("Claim "+name, l.Claims[name])
			}
		})
	}
	d.Block("Certificate", func(det *formatter.Details) {
		det.Field("Lifetime", o.TTL.String())
		det.Field("Serial", o.Certificate.Serial)
		if o.Certificate.NotAfter != nil {
			det.Field("Expires", o.Certificate.NotAfter.Format(time.RFC3339))
		}
		if o.Certificate.LockedOut {
			det.Field("State", "locked out by a root rotation or a recovery")
		}
	})
	return d
}
