package issuer

import (
	"context"
	"encoding/pem"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/oidc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func settingFlags() []cli.Flag {
	return []cli.Flag{
		&cli.DurationFlag{Name: "ttl", Usage: "end each login after `TIME`, at most 168h", DefaultText: "8h for people, 1h for jobs"},
		&cli.StringFlag{Name: "ca", Usage: "verify the issuer's TLS certificate only with the certificates in `FILE`, in PEM (\"\": with the roots of the host)"},
		&cli.StringFlag{Name: "keys", Usage: "verify tokens with the JSON Web Key Set in `FILE`, so that the managers never call the issuer (\"\": fetch the keys)"},
		&cli.BoolFlag{Name: "device", Usage: "for people: allow \"ctl login --device\", with which a stranger can ask a person to enter a code"},
		&cli.StringSliceFlag{Name: "scope", Usage: "for people: request `SCOPE` besides openid", DefaultText: "email, profile and groups, if the provider has them"},
		&cli.StringFlag{Name: "redirect", Usage: "for people: let the provider send the browser to `URL`, on loopback", DefaultText: oidc.DefaultRedirect + " at any port"},
		&cli.StringFlag{Name: "client-secret", Usage: "for people: send `TEXT` to a provider that wants a secret from every client; anyone who reaches a manager can read it"},
		&cli.BoolFlag{Name: "reusable", Usage: "for jobs: let a token give any number of logins, for pods that restart with the same one"},
		conn.TimeoutFlag(conn.AnswerTimeout),
	}
}

// readSettings returns a function that applies the given flags to a spec. It reads the files once, because they can be pipes.
func readSettings(c *cli.Context, s *iostreams.Streams) (apply func(*modelv1.IssuerSpec), err error) {
	var keys []byte
	if file := c.String("keys"); file != "" {
		if keys, err = s.ReadText(file, oidc.MaxAnswer); err != nil {
			return nil, iostreams.UsageError("--keys: %v", err)
		}
		if len(keys) == 0 {
			return nil, iostreams.UsageError("--keys %s: the file is empty", file)
		}
	}
	trust, err := readCertificates(s, c.String("ca"))
	return func(spec *modelv1.IssuerSpec) {
		setIf(c, "ttl", &spec.Ttl, int64(c.Duration("ttl")))
		setIf(c, "ca", &spec.Trust, trust)
		setIf(c, "keys", &spec.Keys, keys)
		setIf(c, "device", &spec.Device, c.Bool("device"))
		setIf(c, "scope", &spec.Scopes, slices.DeleteFunc(slices.Clone(c.StringSlice("scope")), func(scope string) bool { return scope == "" }))
		setIf(c, "redirect", &spec.Redirect, c.String("redirect"))
		setIf(c, "client-secret", &spec.ClientSecret, c.String("client-secret"))
		setIf(c, "reusable", &spec.Reusable, c.Bool("reusable"))
	}, err
}

func setIf[T any](c *cli.Context, flag string, field *T, value T) {
	if c.IsSet(flag) {
		*field = value
	}
}

// readCertificates returns the certificates of a PEM file as DER, or nil if file is empty.
func readCertificates(s *iostreams.Streams, file string) (ders [][]byte, err error) {
	if file == "" {
		return nil, nil
	}
	rest, err := s.ReadText(file, oidc.MaxAnswer)
	if err != nil {
		return nil, iostreams.UsageError("--ca: %v", err)
	}
	for block, rest := pem.Decode(rest); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			return nil, iostreams.UsageError("--ca %s: want only certificates, got a PEM block of type %q", file, block.Type)
		}
		ders = append(ders, block.Bytes)
	}
	if len(ders) == 0 {
		return nil, iostreams.UsageError("--ca %s: want certificates in PEM", file)
	}
	return ders, nil
}

func add(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "add",
		Aliases:     []string{"create"},
		Usage:       "add an OpenID provider for people, or a CI platform for jobs",
		ArgsUsage:   "NAME URL",
		Description: "URL is the claim \"iss\" of its tokens. The command prints the command for logins. Nobody can log in until \"ctl issuer allow\" has added a rule.",
		Flags:       append([]cli.Flag{&cli.StringFlag{Name: "client-id", Usage: "let people log in through the provider's public client `ID`; without it, the issuer is for jobs"}}, settingFlags()...),
		Before: func(c *cli.Context) error {
			if c.NArg() != 2 {
				return iostreams.WithHint(iostreams.UsageError("issuer add: want a name and a URL"), objects.Usage(c))
			}
			return nil
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			apply, err := readSettings(c, s)
			if err != nil {
				return err
			}
			spec := &modelv1.IssuerSpec{Name: c.Args().Get(0), Url: c.Args().Get(1), ClientId: c.String("client-id")}
			apply(spec)
			resp, err := conn.Change(ctx, api, controlv1.ControlClient.CreateIssuer, &controlv1.CreateIssuerRequest{RequestId: conn.RequestID(), Spec: spec})
			if err != nil {
				return err
			}
			if spec.GetClientId() == "" {
				s.Info("issuer %s is for jobs, because it has no --client-id; their tokens need the audience %s", spec.GetName(), resp.GetIssuer().GetAudience())
			}
			s.Info("nobody can log in until a rule allows it: ctl issuer allow --claim NAME=VALUE --role ROLE %s", spec.GetName())
			return s.Println("ctl login %s", conn.FormatLoginAddress(resp.GetAddress()))
		}),
	}
}

func update(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "update",
		Usage:       "change the settings of an issuer",
		ArgsUsage:   "ISSUER",
		Description: "The command changes only the given settings, for later logins. --device=false and --reusable=false turn these off.",
		Flags:       settingFlags(),
		Before:      objects.One("issuer", listHint),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			apply, err := readSettings(c, s)
			if err != nil {
				return err
			}
			for try := 1; ; try++ {
				if err := change(ctx, api, c.Args().First(), apply); !conn.RetriesConflict(err, try) {
					return err
				}
			}
		}),
	}
}

func change(ctx context.Context, api *conn.Conn, ref string, apply func(*modelv1.IssuerSpec)) error {
	resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetIssuer, &controlv1.GetIssuerRequest{Ref: ref})
	if err != nil {
		return err
	}
	i := resp.GetIssuer().GetIssuer()
	apply(i.GetSpec())
	req := &controlv1.UpdateIssuerRequest{RequestId: conn.RequestID(), Ref: ref, Version: i.GetMeta().GetVersion(), Spec: i.GetSpec()}
	if _, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateIssuer, req); err != nil {
		return err
	}
	return api.Streams().Println("%s", ref)
}
