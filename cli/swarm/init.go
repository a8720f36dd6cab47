package swarm

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/keys"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func initialise(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "init",
		Usage: "create a swarm with this node as its first manager",
		Flags: append(slices.Concat(addressFlags(), settingFlags(true)),
			&cli.BoolFlag{Name: "force-new-cluster", Usage: "make this node the only manager of its swarm, to recover from a permanently lost quorum"},
			&cli.BoolFlag{Name: "fips", Usage: "require FIPS 140-3 mode (ctl daemon --fips) on every node; cannot be changed later"},
			&cli.StringFlag{Name: "ca-cert", Usage: "with --external-ca: use the root certificate in `FILE`, in PEM (default: generate one)"},
			externalFlag("with --ca-cert: use the external CA that has the key of this root"),
			conn.TimeoutFlag(conn.MembershipTimeout),
		),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			req, err := initRequest(c)
			if err != nil {
				return err
			}
			api.Waiting("the daemon to create the swarm")
			resp, warnings, err := callWithWarnings(ctx, api, localv1.LocalClient.Init, req)
			if err != nil {
				return err
			}
			s.Warnings(warnings)
			warnOfLostIPv6(s, c, req.GetSpec())
			return printInitialised(s, resp, req.GetForceNewCluster())
		}),
	}
}

func initRequest(c *cli.Context) (*localv1.InitRequest, error) {
	a, err := availability(c)
	if err != nil {
		return nil, err
	}
	if c.Bool("force-new-cluster") && c.IsSet("autolock") {
		return nil, iostreams.WithHint(iostreams.UsageError("swarm init: --force-new-cluster keeps the swarm's settings, including --autolock"), "change it afterwards with: ctl swarm update --autolock=true")
	}
	if c.Bool("force-new-cluster") && c.Bool("fips") {
		return nil, iostreams.UsageError("swarm init: --force-new-cluster cannot be used with --fips: the requirement of FIPS 140-3 mode cannot be changed")
	}
	spec := &modelv1.ClusterSpec{} // zero selects the default
	if _, err := set(c, spec); err != nil {
		return nil, err
	}
	if err := checkLease(spec); err != nil {
		return nil, err
	}
	if err := setNetworks(c, spec); err != nil {
		return nil, err
	}
	root, external, err := firstRoot(c)
	if err != nil {
		return nil, err
	}
	return &localv1.InitRequest{
		Root: root, External: external,
		AdvertiseAddr:   c.String("advertise-addr"),
		ListenAddr:      c.String("listen-addr"),
		DataPathAddr:    strings.TrimSpace(c.String("data-path-addr")),
		Availability:    a,
		ForceNewCluster: c.Bool("force-new-cluster"),
		Spec:            spec,
		Fips:            c.Bool("fips"),
	}, nil
}

// firstRoot reads the root certificate for the new swarm and its external CAs.
func firstRoot(c *cli.Context) (root []byte, external []*modelv1.ExternalCA, err error) {
	if c.IsSet("ca-cert") != c.IsSet("external-ca") {
		return nil, nil, iostreams.UsageError("swarm init: --ca-cert and --external-ca must be used together: a root, and the external CA that has its key")
	}
	if c.IsSet("ca-cert") && c.Bool("force-new-cluster") {
		return nil, nil, iostreams.WithHint(iostreams.UsageError("swarm init: --force-new-cluster keeps the root"), "change it afterwards with: ctl swarm ca --rotate")
	}
	if external, err = readExternal(c.StringSlice("external-ca")); err != nil {
		return nil, nil, err
	}
	root, err = readCert("ca-cert", c.String("ca-cert"))
	return root, external, err
}

func printInitialised(s *iostreams.Streams, resp *localv1.InitResponse, forced bool) error {
	kept := ""
	if forced {
		kept = "It is now the only manager. Services, ids, tokens and the CA are unchanged.\n\n"
	}
	if _, err := fmt.Fprintf(s.Out, "Swarm initialized: current node (%s) is now a manager.\n\n%s%s\n\n",
		formatter.ID(resp.GetNode()), kept, howToJoin(resp)); err != nil || resp.GetUnlockKey() == "" || forced {
		return err
	}
	return keys.PrintUnlockKey(s, resp.GetUnlockKey())
}

// howToJoin explains how nodes join the swarm.
func howToJoin(resp *localv1.InitResponse) string {
	if resp.GetWorkerToken() == "" {
		return `The swarm has no default join tokens. To add a node, create a token for it:

    ctl swarm token create --role worker`
	}
	return fmt.Sprintf(`To add a worker to this swarm, run the following command:

    ctl swarm join --token %s %s

To add a manager to this swarm, run 'ctl swarm join-token manager' and follow the instructions.`,
		resp.GetWorkerToken(), resp.GetAddress())
}
