package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// accessTime is the default for the access of the first user. That of other users ends before their next working day.
const accessTime = 30 * 24 * time.Hour

func initCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "init",
		Usage:     "install Skep on a host, create a swarm there, and manage it from this machine",
		ArgsUsage: "[USER@]HOST[:PORT]",
		Description: "This machine needs no daemon. The command creates a user with the role admin, saves a context for it, and selects that context. " +
			"After an error or an interrupt, the changes to the host are undone.",
		Flags: jobFlags(append([]cli.Flag{
			&cli.StringFlag{Name: "advertise-addr", Usage: "let other nodes and this machine reach the manager at `ADDRESS`"},
			&cli.StringFlag{Name: "name", Usage: "save the context as `NAME` (default: HOST)"},
			&cli.StringFlag{Name: "user", Value: "admin", Usage: "call the user `NAME`"},
			&cli.DurationFlag{Name: "ttl", Value: accessTime, Usage: "let the certificate of the user expire after `TIME`"},
		}, sourceFlags("program")...)...),
		Before: objects.One("host", `"ctl machine init root@HOST"`),
		Action: withJob(s, func(c *cli.Context, j *job) error {
			hosts, err := typedHosts(c)
			if err != nil {
				return err
			}
			f := &founding{
				job: j, host: hosts[0], contexts: contextstore.Open(s.Getenv), advertise: c.String("advertise-addr"), user: c.String("user"), ttl: c.Duration("ttl"),
				context: cmp.Or(c.String("name"), strings.Trim(strings.ReplaceAll(hosts[0].address.host, ":", "-"), "-")),
			}
			if f.source, err = newSource(c, s, "program"); err != nil {
				return err
			}
			defer f.source.close()
			return f.init(c.Context)
		}),
	}
}

// A founding is one run of "ctl machine init".
type founding struct {
	*job
	source                   *source
	host                     *host
	contexts                 *contextstore.Store
	advertise, context, user string
	ttl                      time.Duration

	labels map[string]string
	who    *contextstore.Context
}

func (f *founding) init(ctx context.Context) error {
	h := f.host
	if err := f.checkContext(); err != nil {
		return err
	}
	resolved, err := f.ssh.resolve(ctx, h.address)
	if err != nil {
		return fmt.Errorf("%s: %w", h.name, err)
	}
	if f.labels = labelsOf(h.address, resolved); f.print {
		return f.printInit()
	}
	if err := f.openSource(ctx, f.source); err != nil {
		return err
	}
	end, err := f.connect(ctx, []*host{h})
	defer end()
	if err == nil {
		err = f.one(ctx, h, step{name: "inspect", do: f.inspect})
	}
	if err == nil {
		err = f.choosePayloads(ctx, f.source, []*host{h})
	}
	if err == nil {
		install := f.installSteps(h, modelv1.Role_ROLE_MANAGER, nil)
		err = f.one(ctx, h, append(install, step{name: "create the swarm", do: f.createSwarm, undo: h.leave}, step{name: "create the user", do: f.createUser})...)
	}
	f.warnOfProblems(h, nil)
	if err != nil {
		return err
	}
	f.cleanUp(ctx, []*host{h})
	return f.report(ctx)
}

func (f *founding) checkContext() error {
	const hint = "choose another one with --name"
	if err := contextstore.CheckName(f.context); err != nil {
		return iostreams.WithHint(iostreams.UsageError("machine init: %v", err), hint)
	}
	switch _, err := f.contexts.Get(f.context); {
	case err == nil:
		return iostreams.WithHint(fmt.Errorf("machine init: the context %q already exists", f.context), hint+", or remove it: ctl context rm "+f.context)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	return nil
}

func (f *founding) inspect(ctx context.Context) error {
	if err := f.host.inspect(ctx); err != nil {
		return err
	}
	if f.host.facts.daemon.Swarm.LocalNodeState == active {
		return iostreams.WithHint(errors.New("it is already in a swarm"), `for access to that swarm, run "ctl user create NAME --role admin -o FILE" on one of its managers`)
	}
	return cmp.Or(f.host.facts.checkFree(), f.host.facts.checkSystem(managerSpace))
}

// swarmCommands returns the arguments of the commands that create the swarm.
func (f *founding) swarmCommands() [][]string {
	create, label := []string{"swarm", "init"}, []string{"node", "update"}
	if f.advertise != "" {
		create = append(create, "--advertise-addr", f.advertise)
	}
	return [][]string{create, append(append(label, labelArgs("--label-add", f.labels)...), "self")}
}

func labelArgs(flag string, labels map[string]string) (args []string) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		args = append(args, flag, key+"="+labels[key])
	}
	return args
}

func (f *founding) createSwarm(ctx context.Context) error {
	for _, args := range f.swarmCommands() {
		if _, err := f.host.change(ctx, f.host.ctl(args...)+" >/dev/null", nil); err != nil { // the output has a token
			return err
		}
	}
	return nil
}

func (f *founding) userArgs() []string {
	return []string{"user", "create", "--role", "admin", "--ttl", f.ttl.String(), "-o", "-", "--", f.user}
}

func (f *founding) createUser(ctx context.Context) error {
	out, err := f.host.shell.run(ctx, f.host.ctl(f.userArgs()...), nil)
	if err != nil {
		return err
	}
	if f.who, err = contextstore.Parse([]byte(out)); err != nil {
		return err
	}
	return f.contexts.Add(f.context, f.who)
}

// report selects the context, and warns if it does not work from here.
func (f *founding) report(ctx context.Context) error {
	if err := f.contexts.Use(f.context); err != nil {
		return iostreams.WithHint(fmt.Errorf("the swarm is created; select its context: %w", err), "ctl context use "+f.context)
	}
	api := conn.New(f.s, conn.Managers(f.who)).WithRemote(conn.Remote{UserContext: f.who, Name: f.context})
	defer api.Close()
	ctx, stop := context.WithTimeout(ctx, conn.AnswerTimeout)
	defer stop()
	if _, err := conn.Read(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{}); err != nil {
		f.s.Warn(fmt.Sprintf(`%v; open that TCP port for this machine, or name another address of the manager with "ctl --host tcp://HOST"`, err))
	}
	f.s.Info(`user %s has access until %s; "ctl user renew" extends it`, f.who.Name(), f.who.Credential.Identity.NotAfter.UTC().Format(time.RFC3339))
	return f.s.Println(`%s is the manager of a new swarm, and ctl now uses its context %s. Next: "ctl machine add USER@HOST".`, f.host.name, f.context)
}
