package issuer

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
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

// object is an issuer as inspect prints it. Fields are added but never removed.
type object struct {
	ID        string
	Version   version
	CreatedAt *time.Time `json:",omitempty"`
	UpdatedAt *time.Time `json:",omitempty"`
	Name      string
	URL       string
	For       string // people or jobs
	Audience  string
	Address   string
	ClientID  string   `json:",omitempty"`
	Redirect  string   `json:",omitempty"`
	Scopes    []string `json:",omitempty"`
	// TrustedCAs is the number of certificates from --ca.
	TrustedCAs       int
	Device, Reusable bool
	TTL              time.Duration // 0: the default
	Keys             keys
	Logins           uint32
	Rules            []rule
}

type version struct{ Index uint64 }

type keys struct {
	IDs       []string
	Given     bool
	FetchedAt *time.Time `json:",omitempty"`
	Error     string     `json:",omitempty"`
}

type rule struct {
	ID      string
	Claims  map[string]string
	Role    string
	Teams   map[string]string `json:",omitempty"`
	Secrets []string          `json:",omitempty"`
}

func newObject(resp *controlv1.GetIssuerResponse) any {
	v := resp.GetIssuer()
	i, spec := v.GetIssuer(), v.GetIssuer().GetSpec()
	o := object{
		ID: formatter.ID(i.GetId()), Version: version{i.GetMeta().GetVersion()}, CreatedAt: formatter.Time(i.GetMeta().GetCreatedAt()), UpdatedAt: formatter.Time(i.GetMeta().GetUpdatedAt()),
		Name: spec.GetName(), URL: spec.GetUrl(), For: holders(spec), Audience: v.GetAudience(), Address: conn.FormatLoginAddress(resp.GetAddress()),
		ClientID: spec.GetClientId(), Redirect: spec.GetRedirect(), Scopes: spec.GetScopes(), TrustedCAs: len(spec.GetTrust()),
		Device: spec.GetDevice(), Reusable: spec.GetReusable(), TTL: time.Duration(spec.GetTtl()), Logins: v.GetLogins(), Rules: []rule{},
		Keys: keys{IDs: keyIDs(i), Given: v.GetKeysGiven(), FetchedAt: formatter.Time(i.GetFetched().GetAt()), Error: i.GetFetched().GetError()},
	}
	for _, r := range i.GetRules() {
		o.Rules = append(o.Rules, rule{
			ID: formatter.ID(r.GetId()), Claims: r.GetClaims(), Role: rpc.RoleName(r.GetRole()), Teams: formatter.TeamRoles(r.GetGrants()), Secrets: r.GetSecrets(),
		})
	}
	return o
}

func keyIDs(i *modelv1.Issuer) (ids []string) {
	var set struct {
		Keys []struct {
			ID string `json:"kid"`
		} `json:"keys"`
	}
	_ = json.Unmarshal(slices.Concat(i.GetSpec().GetKeys(), i.GetFetched().GetKeys()), &set) // the managers have written exactly one of them
	for _, k := range set.Keys {
		ids = append(ids, k.ID)
	}
	return ids
}

func inspect(s *iostreams.Streams) *cli.Command {
	return objects.Inspect[*controlv1.GetIssuerResponse]{
		Usage: "show the settings and rules of issuers", ArgsUsage: "ISSUER...", Before: objects.Required("issuer", listHint), Object: newObject,
		Pretty: func(resp *controlv1.GetIssuerResponse) *formatter.Details { return pretty(resp, s.Now()) },
		Get: func(ctx context.Context, api *conn.Conn, ref string) (*controlv1.GetIssuerResponse, error) {
			resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetIssuer, &controlv1.GetIssuerRequest{Ref: ref})
			return resp, err
		},
	}.Command(s)
}

func pretty(resp *controlv1.GetIssuerResponse, now time.Time) *formatter.Details {
	d, v := &formatter.Details{}, resp.GetIssuer()
	i, spec := v.GetIssuer(), v.GetIssuer().GetSpec()
	d.Field("ID", formatter.ID(i.GetId()))
	d.Field("Name", spec.GetName())
	d.Field("URL", spec.GetUrl())
	d.Field("For", holders(spec))
	d.Field("Audience", v.GetAudience())
	d.Field("Address", conn.FormatLoginAddress(resp.GetAddress()))
	d.Field("Redirect", spec.GetRedirect())
	d.Field("Scopes", strings.Join(spec.GetScopes(), " "))
	if spec.GetDevice() {
		d.Field("Device flow", "allowed")
	}
	if spec.GetReusable() {
		d.Field("Tokens", "reusable")
	}
	if spec.GetTtl() != 0 {
		d.Field("Lifetime", time.Duration(spec.GetTtl()).String())
	}
	d.Field("Keys", keysText(v, now))
	d.Field("Last fetch failed", i.GetFetched().GetError())
	d.Field("Logins", strconv.Itoa(int(v.GetLogins())))
	var rules []string
	for _, r := range i.GetRules() {
		var claims []string
		for _, name := range slices.Sorted(maps.Keys(r.GetClaims())) {
			claims = append(claims, name+"="+r.GetClaims()[name])
		}
		rules = append(rules, formatter.ID(r.GetId())+": "+formatter.UserRole(r.GetRole(), r.GetGrants(), r.GetSecrets()...)+" for "+strings.Join(claims, " and "))
	}
	d.Items("Rules", rules)
	return d
}
