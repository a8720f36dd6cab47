package issuer

import (
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/cli/user"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func allow(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "allow",
		Usage:     "add a rule that gives a role to the tokens with certain claims",
		ArgsUsage: "[ISSUER]",
		Description: "A token must have all claims of the rule; a list must contain the value. A login has the roles of all rules that its token matches. " +
			"\"ctl login --show-claims\" prints the claims of a token. With --service, leave out ISSUER. The command prints the id of the rule.",
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "claim", Usage: "require the claim `NAME=VALUE`; a * at the end of VALUE matches any rest"},
			&cli.StringFlag{Name: "service", Usage: "allow the tasks of the service `NAME` of this swarm, in place of --claim; adds the issuer \"" + servicesIssuer + "\" if needed"},
		}, append(user.RoleFlags(), conn.TimeoutFlag(conn.AnswerTimeout))...),
		Before: func(c *cli.Context) error {
			if c.IsSet("service") {
				return checkServiceFlag(c)
			}
			return objects.One("issuer", listHint)(c)
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			rule, err := parseRule(c)
			if err != nil {
				return err
			}
			issuer := c.Args().First()
			if c.IsSet("service") {
				if issuer, rule.Claims["sub"], err = issuerAndSubject(ctx, api, c.String("service")); err != nil {
					return err
				}
			}
			resp, err := conn.Change(ctx, api, controlv1.ControlClient.AddLoginRule, &controlv1.AddLoginRuleRequest{RequestId: conn.RequestID(), Ref: issuer, Rule: rule})
			if err != nil {
				return err
			}
			s.Warnings(resp.GetWarnings())
			user.WarnOfMissingSecrets(ctx, c, api)
			warnOfMissingService(ctx, api, c.String("service"))
			for _, other := range resp.GetSameClaims() {
				s.Warn("another rule has the same claims, and its role still applies; to remove it: ctl issuer disallow " + issuer + " " + formatter.ID(other))
			}
			return s.Println("%s", formatter.ID(resp.GetId()))
		}),
	}
}

func parseRule(c *cli.Context) (rule *modelv1.LoginRule, err error) {
	rule = &modelv1.LoginRule{Claims: map[string]string{}, Secrets: c.StringSlice("secret")}
	for _, text := range c.StringSlice("claim") {
		name, value, _ := strings.Cut(text, "=")
		if name == "" || value == "" {
			return nil, iostreams.UsageError("--claim %q: want NAME=VALUE", text)
		}
		if rule.Claims[name] != "" {
			return nil, iostreams.WithHint(iostreams.UsageError("--claim %s: given twice", name), "to allow either value, add a rule for each")
		}
		rule.Claims[name] = value
	}
	if len(rule.GetClaims()) == 0 && !c.IsSet("service") {
		return nil, iostreams.WithHint(iostreams.UsageError("issuer allow: want at least one --claim NAME=VALUE"), `"ctl login --show-claims" prints those of a token`)
	}
	rule.Role, rule.Grants, err = user.ParseRole(c)
	return rule, err
}

func disallow(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "disallow",
		Usage:     "remove rules, and end the logins that they have allowed at once",
		ArgsUsage: "ISSUER RULE...",
		Flags:     []cli.Flag{conn.TimeoutFlag(conn.AnswerTimeout)},
		Before: func(c *cli.Context) error {
			if c.NArg() < 2 {
				return iostreams.WithHint(iostreams.UsageError("issuer disallow: want an issuer and the id of a rule"), `"ctl issuer inspect --pretty ISSUER" lists the rules`)
			}
			return nil
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			return conn.EachOnce(ctx, c.Args().Tail(), func(ctx context.Context, rule string) error {
				req := &controlv1.RemoveLoginRuleRequest{RequestId: conn.RequestID(), Ref: c.Args().First(), Rule: rule}
				if _, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveLoginRule, req); err != nil {
					return err
				}
				return s.Println("%s", rule)
			})
		}),
	}
}
