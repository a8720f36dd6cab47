package keys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CompromisedHelp is the help text for --compromised.
const CompromisedHelp = "--compromised is for a manager that an attacker may control. The node stops being a manager, and all join tokens are revoked. " +
	"Then the data key, the unlock key (with autolock) and the root are replaced, in this order, and new default join tokens are created. " +
	"Nodes and users that have not renewed their certificates by the deadline lose access, except with --on-straggler wait. " +
	"At the end, the command lists the secrets of services that the node could read, with the commands that replace them. " +
	"For a worker that has never been a manager, it lists only the secrets that the worker has received. " +
	"The root and the authentication key of an external CA are not replaced, and the exit code is 4 while the node can still use that CA. " +
	"If the command is interrupted, the managers continue; run it again without --force to follow the progress. " +
	"Otherwise, the command without --force only prints what it would do. The other exit codes are those of \"ctl swarm ca --rotate\"."

// NewBackupText follows each replacement of the root.
const NewBackupText = `earlier backups contain the previous root: save a new one with "ctl swarm backup", unless a schedule does that`

// CompromisedFlags returns the flags that --compromised adds to a command.
func CompromisedFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "compromised", Usage: "replace every key and token that the node knew as a manager"},
		&cli.DurationFlag{Name: "deadline", Usage: "with --compromised: give nodes and users `TIME` to renew their certificates", DefaultText: "10m"},
		&cli.StringFlag{Name: "on-straggler", Usage: "wait or quarantine: with --compromised, what happens at the deadline to nodes and users that have not renewed; quarantine invalidates their certificates (default: quarantine)"},
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "with --compromised: print neither progress nor unlock key"},
		&cli.StringFlag{Name: "format", Usage: "with --compromised: print each change as a line of `json`"},
	}
}

// WithCompromised returns the action of a command that accepts --compromised. Without the flag,
// the action calls otherwise. With it, the action removes the nodes if remove is set, and
// otherwise makes them workers.
func WithCompromised(s *iostreams.Streams, remove bool, otherwise cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.Bool("compromised") {
			cc, err := parseCompromisedFlags(c, remove)
			if err != nil {
				return err
			}
			return conn.Streaming(s, cc.run)(c)
		}
		for _, name := range []string{"deadline", "on-straggler", "quiet", "format"} {
			if c.IsSet(name) {
				return iostreams.UsageError("%s: --%s requires --compromised", iostreams.CommandPath(c.Command.HelpName), name)
			}
		}
		return otherwise(c)
	}
}

// A compromisedCommand is the request on the command line.
type compromisedCommand struct {
	command string // "ctl node rm --compromised"
	refs    []string
	ask     controlv1.CondemnNodeRequest
	force   bool
	detach  bool
	quiet   bool
	json    bool
}

func parseCompromisedFlags(c *cli.Context, remove bool) (*compromisedCommand, error) {
	cc := &compromisedCommand{
		command: c.Command.HelpName + " --compromised", refs: c.Args().Slice(),
		force: c.Bool("force"), detach: c.Bool("detach"), quiet: c.Bool("quiet"), json: c.String("format") == "json",
	}
	if c.IsSet("format") && !cc.json {
		return nil, iostreams.UsageError("--format %s: want json", c.String("format"))
	}
	policy, err := ParseStragglerPolicy(c.String("on-straggler"))
	if err != nil {
		return nil, err
	}
	if c.IsSet("deadline") && c.Duration("deadline") <= 0 {
		return nil, iostreams.UsageError("--deadline %v: must be greater than 0", c.Duration("deadline"))
	}
	cc.ask.Remove, cc.ask.Deadline, cc.ask.OnStraggler = remove, int64(c.Duration("deadline")), policy
	return cc, nil
}

// run prints the effects of the command, or sends the request and follows it to its end.
func (cc *compromisedCommand) run(ctx context.Context, _ *cli.Context, api *conn.Conn, limit time.Duration) error {
	before, v, err := cc.order(ctx, api, limit)
	if err != nil {
		return err
	}
	r := newRecovery(api, cc, before, v)
	p := newProgressView(api, r, cc.json, cc.quiet)
	if cc.detach {
		return p.detach(v)
	}
	err = watchRoot(ctx, api, limit, p)
	if rpc.IsEndedLogin(err) {
		return iostreams.WithHint(errors.New("all logins have ended, also this one; the managers continue to replace the keys"),
			fmt.Sprintf(`as root on a manager, run "%s" for the progress, and then "ctl issuer ls" for the new address`, cc.followCommand()))
	}
	if at := rpc.RefusalOf(err).GetNotManager(); at != nil {
		return iostreams.WithHint(fmt.Errorf("this node is no longer a manager and cannot show the progress: %w", err), fmt.Sprintf(`run "%s" %s`, cc.followCommand(), rpc.OnManager(at.GetAddresses())))
	}
	if err == nil || iostreams.Code(err) == iostreams.ExitPartial {
		err = cmp.Or(r.showUnlockKey(ctx, p.last, limit), err)
	}
	if code := iostreams.Code(err); err != nil && code != iostreams.ExitPartial && code != iostreams.ExitDeadline {
		return err
	}
	if iostreams.Code(err) != iostreams.ExitDeadline && !cc.json && !cc.quiet {
		if r.line(p.last).RootKept {
			api.Streams().Info(`earlier backups contain the previous keys and tokens: save a new one with "ctl swarm backup", unless a schedule does that`)
		} else {
			api.Streams().Info(NewBackupText)
		}
		showLoginAddress(ctx, api, limit)
	}
	listErr := r.showSecrets(ctx, p.last, limit)
	return cmp.Or(err, r.finishExternalCAs(p.last), listErr)
}

// showLoginAddress prints the address that replaces all earlier ones, if the swarm has issuers.
func showLoginAddress(ctx context.Context, api *conn.Conn, limit time.Duration) {
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.ListIssuers, &controlv1.ListIssuersRequest{})
	if err == nil && len(resp.GetIssuers()) > 0 { // "ctl issuer ls" shows it too
		api.Streams().Info("all logins have ended; check the issuers and their rules, and give people and pipelines the new address: ctl login %s", conn.FormatLoginAddress(resp.GetAddress()))
	}
}

// followCommand returns the command that follows the same request.
func (cc *compromisedCommand) followCommand() string {
	return cc.command + " " + strings.Join(cc.refs, " ")
}

// order declares each node compromised, if the command has --force. It also returns the cluster before that. limit is the timeout.
func (cc *compromisedCommand) order(ctx context.Context, api *conn.Conn, limit time.Duration) (before *modelv1.Cluster, v *controlv1.RootView, err error) {
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	cluster, err := conn.Read(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil {
		return nil, nil, err
	}
	if !cc.force {
		v, err = cc.findRecovery(ctx, api, cluster)
		return cluster.GetCluster(), v, err
	}
	if err := cc.confirmPrefixes(ctx, api); err != nil {
		return nil, nil, err
	}
	if root := cluster.GetCluster().GetRoot(); keepsRoot(root) {
		leaveEarlierRoot(ctx, api, root, limit/3)
	}
	for _, ref := range cc.refs {
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.CondemnNode, &controlv1.CondemnNodeRequest{
			RequestId: conn.RequestID(), Ref: ref, Remove: cc.ask.GetRemove(), Deadline: cc.ask.GetDeadline(), OnStraggler: cc.ask.GetOnStraggler(),
		})
		if err != nil {
			return nil, nil, err
		}
		v = resp.GetRoot()
		api.Streams().Warnings(resp.GetWarnings())
		if resp.GetJoined() && !cc.json && !cc.quiet {
			api.Streams().Info("the keys and tokens that %s knew are already being replaced, requested by %s; following it", ref, v.GetCondemnation().GetBy())
		}
	}
	return cluster.GetCluster(), v, nil
}

// confirmPrefixes confirms all nodes before the first request, and replaces short prefixes by whole ids.
func (cc *compromisedCommand) confirmPrefixes(ctx context.Context, api *conn.Conn) (err error) {
	action := "demote"
	if cc.ask.GetRemove() {
		action = "remove"
	}
	for i, ref := range cc.refs {
		if cc.refs[i], err = objects.ConfirmPrefix(objects.Node, action)(ctx, api, ref); err != nil {
			return err
		}
	}
	return nil
}

// ParseStragglerPolicy parses the value of --on-straggler.
func ParseStragglerPolicy(word string) (modelv1.StragglerPolicy, error) {
	switch word {
	case "":
		return modelv1.StragglerPolicy_STRAGGLER_POLICY_UNSPECIFIED, nil
	case "wait":
		return modelv1.StragglerPolicy_STRAGGLER_POLICY_WAIT, nil
	case "quarantine":
		return modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE, nil
	}
	return 0, iostreams.UsageError("--on-straggler %q: want wait or quarantine", word)
}
