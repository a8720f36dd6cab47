package volume

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// clusterFlags returns the flags of "volume create" that need a CSI driver.
func clusterFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "required-bytes", Usage: "ask the CSI driver for at least `SIZE`"},
		&cli.StringFlag{Name: "limit-bytes", Usage: "ask the CSI driver for at most `SIZE`"},
		&cli.StringFlag{Name: "scope", Value: "single", Usage: "single or multi: attach the cluster volume to one node at a time, or to many"},
		&cli.StringFlag{Name: "sharing", Usage: "none or all: accepted for Docker's scripts; --scope decides which tasks share a cluster volume"},
		secretFlag(),
		&cli.StringSliceFlag{Name: "topology-required", Usage: "make the cluster volume accessible from the topology `KEY=VALUE,...`, or from one of several"},
		&cli.StringFlag{Name: "fs-type", Usage: "ask the CSI driver for the file system `TYPE`"},
		&cli.StringSliceFlag{Name: "mount-option", Usage: "let the CSI driver mount the volume with `OPTION`"},
		failoverFlag(),
		&cli.StringFlag{Name: "handle", Usage: "adopt the existing volume that the CSI driver knows as `ID`"},
		&cli.StringFlag{Name: "type", Value: "mount", Hidden: true},
	}
}

func secretFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "secret", Usage: "pass a secret to the CSI driver under a key: `KEY:SECRET`"}
}

func failoverFlag() cli.Flag {
	return &cli.BoolFlag{Name: "failover", Usage: "detach the cluster volume from a lost node automatically; safe only if the driver's detach cuts off the host"}
}

// unsupported lists the flags of Docker that Skep refuses.
var unsupported = []struct{ name, hint string }{
	{"availability", `to free a volume, stop its tasks: "ctl service scale SERVICE=0"`},
	{"group", "give each replica a volume with --mount 'type=cluster,source=data-{{.Task.Slot}},target=DIR'"},
	{"topology-preferred", "use --topology-required"},
}

func refuseUnsupported(c *cli.Context) error {
	for _, f := range unsupported {
		if c.IsSet(f.name) {
			return iostreams.WithHint(iostreams.UsageError("--%s is not supported", f.name), f.hint)
		}
	}
	return nil
}

func createCluster(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	settings, err := clusterSpec(c)
	if err != nil {
		return err
	}
	api.Waiting("the swarm to accept the volume")
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.CreateClusterVolume, &controlv1.CreateClusterVolumeRequest{RequestId: conn.RequestID(), Spec: settings})
	if err != nil {
		return err
	}
	api.Streams().Warnings(resp.GetWarnings())
	if err := created.wait(ctx, c, api, resp.GetVolume()); err != nil {
		return err
	}
	return api.Streams().Println("%s", settings.GetName())
}

// clusterSpec returns the cluster volume that the command line describes.
func clusterSpec(c *cli.Context) (*modelv1.ClusterVolumeSpec, error) {
	name := strings.TrimSpace(c.Args().First())
	if name == "" {
		return nil, iostreams.WithHint(iostreams.UsageError("volume create: a cluster volume needs a name"), `"ctl volume create --driver DRIVER NAME"`)
	}
	if c.IsSet("node") {
		return nil, iostreams.WithHint(iostreams.UsageError("--node: a cluster volume belongs to no node"), "omit --node")
	}
	if err := volumespec.ValidateCSIDriver(c.String("driver")); err != nil {
		return nil, iostreams.UsageError("--driver: %v", err)
	}
	labels, labelsErr := pairs(c, "label", false)
	options, optionsErr := pairs(c, "opt", true)
	access, accessErr := readAccess(c)
	secrets, secretsErr := readSecrets(c)
	topologies, topologiesErr := readTopologies(c)
	required, requiredErr := readSize(c, "required-bytes")
	limit, limitErr := readSize(c, "limit-bytes")
	return &modelv1.ClusterVolumeSpec{
		Name: name, Labels: labels, Driver: c.String("driver"), Options: options, Access: access, Secrets: secrets, RequiredTopology: topologies,
		RequiredBytes: required, LimitBytes: limit, Failover: c.Bool("failover"), Handle: c.String("handle"),
	}, cmp.Or(labelsErr, optionsErr, accessErr, secretsErr, topologiesErr, requiredErr, limitErr, checkHandle(c))
}

// checkHandle refuses an empty handle, with which a script would get a new volume in place of its data.
func checkHandle(c *cli.Context) error {
	if c.IsSet("handle") && c.String("handle") == "" {
		return iostreams.UsageError("--handle: must not be empty")
	}
	return nil
}

var scopes = map[string]modelv1.VolumeAccess_Scope{"single": modelv1.VolumeAccess_SCOPE_SINGLE, "multi": modelv1.VolumeAccess_SCOPE_MULTI}

func readAccess(c *cli.Context) (*modelv1.VolumeAccess, error) {
	chosen, known := scopes[c.String("scope")]
	switch sharing := c.String("sharing"); {
	case !known:
		return nil, iostreams.UsageError("--scope %q: want single or multi", c.String("scope"))
	case c.String("type") != "mount":
		return nil, iostreams.WithHint(iostreams.UsageError("--type %q is not supported: every volume has a file system", c.String("type")), "omit --type")
	case !slices.Contains([]string{"", "none", "all"}, sharing):
		return nil, iostreams.WithHint(iostreams.UsageError("--sharing %q is not supported: want none or all", sharing), "add readonly to the --mount of services that must not write")
	case sharing == "none" && chosen == modelv1.VolumeAccess_SCOPE_MULTI:
		return nil, iostreams.WithHint(iostreams.UsageError("--sharing none: all tasks can share a volume with --scope multi"), "omit --sharing, or --scope")
	}
	return &modelv1.VolumeAccess{Scope: chosen, FsType: c.String("fs-type"), MountOptions: c.StringSlice("mount-option")}, nil
}

// readSecrets also accepts KEY=SECRET, as the docker command does. Its error omits the value, which can be a password by mistake.
func readSecrets(c *cli.Context) (secrets []*modelv1.VolumeSecret, err error) {
	for _, text := range c.StringSlice("secret") {
		at := strings.IndexAny(text, ":=")
		if at <= 0 || at == len(text)-1 {
			return nil, iostreams.WithHint(iostreams.UsageError("--secret: want KEY:SECRET, the driver's key and the name of a secret"), `"ctl secret ls" lists the secrets`)
		}
		secrets = append(secrets, &modelv1.VolumeSecret{Key: text[:at], Name: text[at+1:]})
	}
	return secrets, nil
}

func readTopologies(c *cli.Context) (topologies []*modelv1.Topology, err error) {
	for _, text := range c.StringSlice("topology-required") {
		segments := make(map[string]string)
		for segment := range strings.SplitSeq(text, ",") {
			key, value, _ := strings.Cut(strings.TrimSpace(segment), "=")
			if key == "" || value == "" || segments[key] != "" {
				return nil, iostreams.UsageError("--topology-required %q: want KEY=VALUE,... with each key once", text)
			}
			segments[key] = value
		}
		topologies = append(topologies, &modelv1.Topology{Segments: segments})
	}
	return topologies, nil
}

// readSize returns 0 for a flag that is not set.
func readSize(c *cli.Context, name string) (int64, error) {
	if !c.IsSet(name) {
		return 0, nil
	}
	n, err := spec.ParseBytes(c.String(name))
	if err != nil {
		return 0, iostreams.UsageError("--%s %q: want a size such as 20G", name, c.String(name))
	}
	return n, nil
}
