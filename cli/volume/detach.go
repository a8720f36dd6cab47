package volume

import (
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func detach(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "detach",
		Usage:       "free a cluster volume from lost nodes that are switched off",
		ArgsUsage:   "VOLUME",
		Description: "Switch the hosts off first. A host that has only lost contact can still write, and a second writer destroys the file system.",
		Flags: append([]cli.Flag{
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
			&cli.BoolFlag{Name: "force", Usage: "also end a detach that the driver does not confirm; detach the volume in the storage system first"},
		}, waitFlags()...),
		Before: requireOneVolume,
		Action: conn.With(s, runDetach),
	}
}

func runDetach(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	v, err := getCluster(ctx, api, c.Args().First())
	if err != nil {
		return err
	}
	req := &controlv1.DetachClusterVolumeRequest{RequestId: conn.RequestID(), Ref: idOf(v), Force: c.Bool("force"), DryRun: true}
	resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.DetachClusterVolume, req)
	if err != nil {
		return err
	}
	if err := confirmDetach(ctx, c, api, nameOf(v), resp.GetHosts()); err != nil {
		return err
	}
	api.Waiting("the swarm to accept the change")
	req.RequestId, req.DryRun, req.HostsOff = conn.RequestID(), false, resp.GetHosts()
	if resp, err = conn.Change(ctx, api, controlv1.ControlClient.DetachClusterVolume, req); err != nil {
		return err
	}
	api.Streams().Warnings(resp.GetWarnings())
	if err := detached.wait(ctx, c, api, v); err != nil {
		return err
	}
	return api.Streams().Println("%s", c.Args().First())
}

// confirmDetach asks for the facts that the managers cannot check.
func confirmDetach(ctx context.Context, c *cli.Context, api *conn.Conn, name string, hosts []string) error {
	var facts []string
	for _, host := range hosts {
		facts = append(facts, host+" is switched off")
	}
	command := "ctl volume detach --yes "
	if c.Bool("force") {
		facts, command = append(facts, "the storage system has detached the volume"), command+"--force "
	}
	if len(facts) == 0 {
		return nil
	}
	claim := strings.Join(facts, " and ")
	return askUnlessYes(ctx, c, api, "a second writer can destroy volume "+name+"; are you sure that "+claim+"?",
		iostreams.WithHint(fmt.Errorf("detach volume %s: not confirmed", name), "when "+claim+": "+command+name))
}
