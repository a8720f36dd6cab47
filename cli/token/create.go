package token

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func create(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "create",
		Usage: "create a join token, which is shown only once",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "role", Usage: "worker or manager: the role of the joining nodes (required)"},
			&cli.DurationFlag{Name: "ttl", Value: time.Hour, Usage: "let the token expire after `TIME`"},
			&cli.UintFlag{Name: "uses", Value: 1, Usage: "let `NUMBER` nodes join with the token"},
			&cli.StringFlag{Name: "name", Usage: "accept only hosts whose name matches `PATTERN` (web-*, rack[12]-?)"},
			&cli.StringSliceFlag{Name: "from", Usage: "accept only hosts that connect from `NETWORK` (10.1.0.0/16)"},
			&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"}, Usage: "add the label `KEY=VALUE` to the joining nodes"},
			&cli.BoolFlag{Name: "approve", Usage: `keep each joining node pending until "ctl node accept"`},
			&cli.DurationFlag{Name: "gone-after", DefaultText: "never", Usage: "remove a worker that joined with the token when it has been down for `TIME`, at least 1m"},
			&cli.StringFlag{Name: "description", Usage: "show `TEXT` in lists"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only the token"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Before: func(c *cli.Context) error {
			_, err := request(c)
			return err
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			req, err := request(c)
			if err != nil {
				return err
			}
			token, resp, err := Create(ctx, api, req)
			if err != nil {
				return err
			}
			return printToken(s, c, resp, token)
		}),
	}
}

// Create generates a secret and lets the managers store the join token that req describes.
func Create(ctx context.Context, api *conn.Conn, req *controlv1.CreateTokenRequest) (ca.Token, *controlv1.CreateTokenResponse, error) {
	secret := ca.NewTokenSecret()
	hash := sha256.Sum256(secret.Reveal())
	req.SecretHash = hash[:]
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.CreateToken, req)
	if err != nil {
		return ca.Token{}, nil, err
	}
	root, err := ca.DigestFromBytes(resp.GetToken().GetRoot())
	if err != nil {
		return ca.Token{}, nil, fmt.Errorf("read the root digest of the new token: %w", err)
	}
	return ca.Token{Digest: root, Secret: secret, FIPS: resp.GetFips()}, resp, nil
}

// request builds the request from the flags, without the secret.
func request(c *cli.Context) (*controlv1.CreateTokenRequest, error) {
	if c.Args().Present() {
		return nil, iostreams.UsageError("swarm token create: unexpected argument %q", c.Args().First())
	}
	r := modelv1.Role(modelv1.Role_value["ROLE_"+strings.ToUpper(c.String("role"))])
	if r == 0 {
		return nil, iostreams.UsageError("--role %q: want worker or manager", c.String("role"))
	}
	if c.Duration("ttl") <= 0 {
		return nil, iostreams.UsageError("--ttl %v: want a time such as 30m or 24h", c.Duration("ttl"))
	}
	if c.Uint("uses") == 0 || c.Uint("uses") > 1<<31 {
		return nil, iostreams.UsageError("--uses %d: want at least 1", c.Uint("uses"))
	}
	labels := make(map[string]string)
	for _, text := range c.StringSlice("label") {
		key, value, _ := strings.Cut(text, "=")
		if key == "" {
			return nil, iostreams.UsageError("--label %q: want KEY=VALUE", text)
		}
		labels[key] = value
	}
	return &controlv1.CreateTokenRequest{
		RequestId: conn.RequestID(), Role: r, Ttl: int64(c.Duration("ttl")), Uses: uint32(c.Uint("uses")),
		Name: c.String("name"), From: c.StringSlice("from"), Labels: labels,
		Approve: c.Bool("approve"), Description: c.String("description"), GoneAfter: int64(c.Duration("gone-after")),
	}, nil
}

// printToken prints the token.
func printToken(s *iostreams.Streams, c *cli.Context, resp *controlv1.CreateTokenResponse, token ca.Token) error {
	t, text := resp.GetToken(), token.Reveal()
	if c.Bool("quiet") {
		return s.Println("%s", text)
	}
	nodes := "one node"
	if t.GetUses() > 1 {
		nodes = fmt.Sprintf("%d nodes", t.GetUses())
	}
	if _, err := fmt.Fprintf(s.Out, "To add a %s to this swarm, run the following command:\n\n    ctl swarm join --token %s %s\n\n",
		role(t.GetRole()), text, resp.GetAddress()); err != nil {
		return err
	}
	s.Info("This token (%s) is shown only once. It is valid for %s until %s.", formatter.ShortID(t.GetId()), nodes,
		time.Unix(0, t.GetExpiresAt()).UTC().Format(time.RFC3339))
	return nil
}
