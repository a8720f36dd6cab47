package network

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// unsupported lists the flags of Docker that Skep refuses, each with the reason.
var unsupported = map[string]string{
	"aux-address": "addresses cannot be reserved",
	"config-from": "networks cannot share their settings",
	"gateway":     "networks have no gateway address",
	"ip-range":    "containers get addresses of the whole subnet",
	"ipam-driver": "the managers assign the addresses",
	"ipam-opt":    "the managers assign the addresses",
}

// unsupportedBools lists such flags without a value. They may have the value that describes
// every network.
var unsupportedBools = []struct {
	name   string
	value  bool
	reason string
}{
	{"config-only", false, "networks cannot share their settings"},
	{"ingress", false, "published ports need no network of their own"},
	{"ipv4", true, "a network needs IPv4 addresses, from which the IPv6 ones follow"},
}

func create(s *iostreams.Streams) *cli.Command {
	flags := []cli.Flag{
		&cli.StringSliceFlag{Name: "subnet", Usage: "use the addresses of `SUBNET`, such as 10.1.0.0/24 (default: a free subnet of the swarm's address pools)"},
		&cli.BoolFlag{Name: "ipv6", Usage: "also give the containers IPv6 addresses, which follow from the IPv4 ones"},
		&cli.BoolFlag{Name: "internal", Usage: "do not connect the containers to addresses outside the network"},
		&cli.BoolFlag{Name: "isolated", Usage: "do not connect the containers to each other, only to addresses outside the network"},
		&cli.StringSliceFlag{Name: "label", KeepSpace: true, Usage: "add the label `KEY=VALUE` to the network"},
		&cli.StringFlag{Name: "driver", Aliases: []string{"d"}, Value: driver, Usage: "use `DRIVER`; overlay is the only one"},
		&cli.StringFlag{Name: "scope", Value: scope, Usage: "make the network available in `SCOPE`; swarm is the only one"},
		&cli.BoolFlag{Name: "attachable", Usage: "no effect: all containers belong to services"},
		&cli.StringSliceFlag{Name: "opt", Aliases: []string{"o"}, KeepSpace: true, Usage: "set the option `KEY=VALUE`; metadata=allow lets the containers reach the metadata service of a cloud provider, which can give them credentials of their host"},
		conn.TimeoutFlag(conn.AnswerTimeout),
	}
	for name := range unsupported {
		flags = append(flags, &cli.StringSliceFlag{Name: name, Hidden: true})
	}
	for _, f := range unsupportedBools {
		flags = append(flags, &cli.BoolFlag{Name: f.name, Value: f.value, Hidden: true})
	}
	return &cli.Command{
		Name:      "create",
		Usage:     "create a network",
		ArgsUsage: "NAME",
		Flags:     flags,
		Before: func(c *cli.Context) error {
			_, err := request(c)
			return err
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			spec, err := request(c)
			if err != nil {
				return err
			}
			api.Waiting("the swarm to accept the network")
			resp, err := conn.Change(ctx, api, controlv1.ControlClient.CreateNetwork, &controlv1.CreateNetworkRequest{RequestId: conn.RequestID(), Spec: spec})
			if err != nil {
				return err
			}
			if spec.GetAttachable() {
				s.Warn(fmt.Sprintf("--attachable has no effect, because all containers belong to services; "+
					`instead of "docker run --network %[1]s", use "ctl service create --name probe --network %[1]s IMAGE" and "ctl exec -it probe sh"`, spec.GetName()))
			}
			s.Warnings(resp.GetWarnings())
			return s.Println("%s", formatter.ID(resp.GetId()))
		}),
	}
}

// request returns the network that the command line describes.
func request(c *cli.Context) (*modelv1.NetworkSpec, error) {
	if c.Args().Len() != 1 {
		return nil, iostreams.WithHint(iostreams.UsageError("network create: want one name, got %d", c.Args().Len()), objects.Usage(c))
	}
	if err := refuse(c); err != nil {
		return nil, err
	}
	spec := &modelv1.NetworkSpec{
		Name: strings.TrimSpace(c.Args().First()), Internal: c.Bool("internal"), Isolated: c.Bool("isolated"), Attachable: c.Bool("attachable"),
		Ipv6: c.Bool("ipv6"),
	}
	for _, text := range c.StringSlice("subnet") {
		for subnet := range strings.SplitSeq(text, ",") {
			spec.Subnets = append(spec.Subnets, strings.TrimSpace(subnet))
		}
	}
	var err error
	if spec.Labels, err = pairs(c, "label"); err != nil {
		return nil, err
	}
	spec.Options, err = pairs(c, "opt")
	return spec, err
}

// refuse returns an error for a flag that describes no network of Skep.
func refuse(c *cli.Context) error {
	if d := c.String("driver"); !strings.EqualFold(d, driver) {
		hint := "omit --driver"
		if strings.EqualFold(d, "host") {
			hint = `a service uses the network of its hosts with "ctl service create --network host"`
		}
		return iostreams.WithHint(iostreams.UsageError("--driver %q: want overlay, the only driver", d), hint)
	}
	if !strings.EqualFold(c.String("scope"), scope) {
		return iostreams.WithHint(iostreams.UsageError("--scope %q: want swarm; a network is available on all nodes", c.String("scope")), "omit --scope")
	}
	for name, reason := range unsupported {
		if c.IsSet(name) && (name != "ipam-driver" || !slices.Equal(c.StringSlice(name), []string{"default"})) {
			return iostreams.WithHint(iostreams.UsageError("--%s: %s", name, reason), "omit --"+name)
		}
	}
	for _, f := range unsupportedBools {
		if c.Bool(f.name) != f.value {
			return iostreams.WithHint(iostreams.UsageError("--%s: %s", f.name, f.reason), "omit --"+f.name)
		}
	}
	return nil
}

// pairs parses the values "KEY=VALUE" and "KEY" of a flag.
func pairs(c *cli.Context, name string) (map[string]string, error) {
	var out map[string]string
	for _, text := range c.StringSlice(name) {
		key, value, _ := strings.Cut(text, "=")
		if key = strings.TrimSpace(key); key == "" {
			return nil, iostreams.UsageError("--%s %q: want KEY=VALUE", name, text)
		}
		if out == nil {
			out = make(map[string]string)
		}
		out[key] = value
	}
	return out, nil
}
