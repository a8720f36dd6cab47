package swarm

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/keys"
	"github.com/skep-project/skep/cli/man"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func update(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "update",
		Usage: "change the settings of the swarm",
		Flags: append(slices.Concat(settingFlags(false), backupFlags(), floatingFlags()),
			externalFlag("change the address of the external CA that has the root's key"),
			&cli.StringFlag{Name: "feature-level", Usage: "enable the `latest` features after an upgrade; managers can then no longer run older versions"},
			&cli.BoolFlag{Name: "force", Usage: "with --feature-level, also raise the level if the firewalls of hosts then close published ports"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		),
		Action: func(c *cli.Context) error {
			given, err := setUpdated(c, &modelv1.ClusterSpec{}) // refuses invalid values before contacting a manager
			if err != nil {
				return err
			}
			if _, err := readExternal(c.StringSlice("external-ca")); err != nil {
				return err
			}
			if err := setAddresses(c, &controlv1.UpdateClusterRequest{}); err != nil {
				return err
			}
			given = given || changesAddresses(c)
			if level := c.String("feature-level"); c.IsSet("feature-level") && level != "latest" {
				return iostreams.UsageError(`--feature-level %q: want "latest"`, level)
			}
			if c.Bool("force") && !c.IsSet("feature-level") {
				return iostreams.UsageError("--force needs --feature-level")
			}
			if !given && !c.IsSet("external-ca") && !c.IsSet("feature-level") {
				return man.ShowHelp(s, c)
			}
			login, err := readLoginFile(s, c)
			if err != nil {
				return err
			}
			return conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
				if !given && !c.IsSet("external-ca") {
					return raiseFeatureLevel(ctx, api, c.Bool("force"))
				}
				defer login.close(ctx, api)
				return change(ctx, c, api, login)
			})(c)
		},
	}
}

// setUpdated is set with the settings that only an update has.
func setUpdated(c *cli.Context, spec *modelv1.ClusterSpec) (given bool, err error) {
	if given, err = set(c, spec); err != nil {
		return given, err
	}
	backups, err := setBackups(c, spec)
	return given || backups, err
}

// raiseFeatureLevel raises the feature level to the highest that all managers support.
func raiseFeatureLevel(ctx context.Context, api *conn.Conn, force bool) error {
	api.Waiting("the swarm to raise its feature level")
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.RaiseFeatureLevel, &controlv1.RaiseFeatureLevelRequest{RequestId: conn.RequestID(), Force: force})
	switch {
	case err != nil:
		return err
	case resp.GetUnchanged():
		return api.Streams().Println("The swarm is already at feature level %d, the highest that its managers support.", resp.GetLevel())
	}
	return api.Streams().Println("The swarm is at feature level %d.", resp.GetLevel())
}

// change reads the settings and applies the given ones. After a conflicting change it
// reads the settings again and retries.
func change(ctx context.Context, c *cli.Context, api *conn.Conn, login *loginFile) error {
	for try := 1; ; try++ {
		resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
		if err != nil {
			return err
		}
		req := &controlv1.UpdateClusterRequest{
			RequestId: conn.RequestID(), Version: resp.GetCluster().GetMeta().GetVersion(), Spec: &modelv1.ClusterSpec{},
			RetryBackup: setsBackups(c),
		}
		proto.Merge(req.Spec, resp.GetCluster().GetSpec())
		if _, err := setUpdated(c, req.GetSpec()); err != nil {
			return err
		}
		if req.External, err = readExternal(c.StringSlice("external-ca")); err != nil {
			return err
		}
		if err := cmp.Or(setAddresses(c, req), checkLease(req.GetSpec()), checkBucket(c, req.GetSpec().GetBackup()), checkBackups(req.GetSpec())); err != nil {
			return err
		}
		if try == 1 && c.IsSet("feature-level") { // before the settings that need it, and after their check: it never goes down
			if err := raiseFeatureLevel(ctx, api, c.Bool("force")); err != nil {
				return err
			}
			continue
		}
		if err := login.stage(ctx, api, resp.GetCluster().GetSpec().GetBackup(), req.GetSpec().GetBackup()); err != nil {
			return err
		}
		api.Waiting("the swarm to apply the new settings")
		updated, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateCluster, req)
		if err == nil {
			warnOfLostIPv6(api.Streams(), c, req.GetSpec())
			warnOfLostEncryption(ctx, api, resp.GetCluster().GetSpec(), req.GetSpec())
			if resp.GetCluster().GetSpec().GetAutolock() && !req.GetSpec().GetAutolock() {
				warnOfLockedManagers(ctx, api)
			}
			err := printUpdated(ctx, api, !resp.GetCluster().GetSpec().GetAutolock() && req.GetSpec().GetAutolock())
			reportAddresses(ctx, api, req, resp.GetCluster(), updated.GetCluster())
			return cmp.Or(err, reportBackup(ctx, c, api, login, resp.GetCluster(), updated.GetCluster()))
		}
		if !conn.RetriesConflict(err, try) {
			return err
		}
	}
}

// warnOfLockedManagers names the managers that cannot learn that autolock is off before they are unlocked.
func warnOfLockedManagers(ctx context.Context, api *conn.Conn) {
	nodes, _, _ := conn.ListNodes(ctx, api, nil) // the change is made, so the command does not fail for a warning
	var away []string
	for _, n := range nodes {
		if m := n.GetManager(); m.GetReachability() == controlv1.ManagerStatus_REACHABILITY_UNREACHABLE && !m.GetWitness() {
			away = append(away, n.GetNode().GetDescription().GetHostname())
		}
	}
	if len(away) > 0 {
		api.Streams().Warn("keep the unlock key, which the swarm cannot show any more: these managers are locked or down, and need it once more: " + strings.Join(away, ", "))
	}
}

// printUpdated reports success, and prints the unlock key if the update created one.
func printUpdated(ctx context.Context, api *conn.Conn, locked bool) error {
	s := api.Streams()
	if err := s.Println("Swarm updated."); err != nil || !locked {
		return err
	}
	key, _, err := keys.GetUnlockKey(ctx, api, false)
	if err != nil {
		return iostreams.WithHint(err, `managers start locked from now on; show the unlock key with "ctl swarm unlock-key"`)
	}
	if err := keys.PrintUnlockKey(s, key); err != nil {
		return err
	}
	return keys.AwaitSaved(ctx, api)
}
