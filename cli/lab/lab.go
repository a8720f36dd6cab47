// Package lab contains "ctl lab", which runs the hosts of a swarm on this machine.
//
// It owns the command lines and the output. Package keeper runs the hosts in the background.
package lab

import (
	"cmp"
	"context"
	"errors"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/lab/keeper"
)

// defaultHosts is the number of hosts of a lab without names, unless it has more managers.
const defaultHosts = 3

// Command returns "ctl lab".
func Command(s *iostreams.Streams) *cli.Command {
	command := func(c *cli.Command, act action) *cli.Command {
		c.Flags = append(c.Flags, &cli.StringFlag{Name: "dir", Usage: "keep the lab in `DIR` (or set " + keeper.DirVariable + ")", DefaultText: keeper.DefaultDir})
		c.Action = func(c *cli.Context) error {
			d, err := keeper.ParseDir(cmp.Or(c.String("dir"), s.Getenv(keeper.DirVariable)))
			if err != nil {
				return err
			}
			return act(c, s, d)
		}
		return c
	}
	onHosts := func(verb, usage string) *cli.Command {
		return command(&cli.Command{Name: verb, Usage: usage, ArgsUsage: "HOST..."}, askForEach)
	}
	return &cli.Command{
		Name:        "lab",
		Usage:       "try a swarm of several hosts on this machine",
		Description: "Each host has its own address, daemon and containers, and can be killed and started. The commands need root.",
		Subcommands: []*cli.Command{
			command(&cli.Command{
				Name: "up", Usage: "start a lab, or add hosts to it", ArgsUsage: "[NAME...]",
				Description: "Without names, the hosts are dev01 to dev03. They reach what this machine reaches. " +
					"The lab runs until \"ctl lab down\", or until this machine shuts down.",
				Flags: []cli.Flag{
					&cli.IntFlag{Name: "managers", Usage: "create a swarm in which the first `N` hosts are managers, and the others workers", DefaultText: "no swarm"},
					&cli.BoolFlag{Name: "offline", Usage: "do not connect the hosts to the outside, and do not change the firewall of this machine"},
				},
			}, up),
			command(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the hosts; * marks the one in use",
				Flags: []cli.Flag{formatter.TableFormatFlag(), &cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "show names only"}, conn.TimeoutFlag(conn.AnswerTimeout)},
			}, ls),
			command(&cli.Command{
				Name: "use", Usage: "send the following commands of ctl to the daemon of a host", ArgsUsage: "HOST",
				Description: "The host takes the place of the current context, until \"ctl context use\" or \"ctl lab down\".",
			}, use),
			command(&cli.Command{Name: "sh", Usage: "open a shell on a host, or run a command there", ArgsUsage: "HOST [COMMAND [ARG...]]"}, shell),
			onHosts(keeper.VerbKill, "cut the power of hosts"),
			onHosts(keeper.VerbStart, "switch hosts on, and start their daemons"),
			onHosts(keeper.VerbPause, "suspend all processes of hosts"),
			onHosts(keeper.VerbResume, "continue paused hosts"),
			command(&cli.Command{Name: "down", Usage: "remove the lab with all its hosts and their data"}, down),
			command(&cli.Command{Name: "keep", Usage: "own the hosts of a lab", Hidden: true}, keep),
		},
	}
}

// An action is the function of a command on the lab in a directory.
type action func(c *cli.Context, s *iostreams.Streams, d keeper.Dir) error

func up(c *cli.Context, s *iostreams.Streams, d keeper.Dir) error {
	plan := keeper.Plan{Hosts: c.Args().Slice(), Managers: c.Int("managers"), Offline: c.Bool("offline")}
	if !c.Args().Present() {
		plan.Hosts = keeper.DefaultNames(max(defaultHosts, plan.Managers))
	}
	if err := plan.Check(); err != nil {
		return err
	}
	_, err := d.Ask(c.Context, keeper.VerbList)
	switch {
	case err != nil || !c.Args().Present():
		err = errors.Join(findSystemPrograms(), d.Up(c.Context, plan, "lab", "keep", "--dir", string(d)))
	case c.IsSet("managers") || c.IsSet("offline"):
		err = iostreams.WithHint(errors.New("a lab is already running, and --managers and --offline are for a new one"), `add the hosts without them, and then run "ctl swarm join" there`)
	default:
		err = d.Add(c.Context, plan.Hosts...)
	}
	if err != nil {
		return err
	}
	if err := list(c.Context, c, s, d); err != nil {
		return err
	}
	s.Info(`"ctl lab use %[1]s" sends your commands to %[1]s, and "ctl lab down" removes the lab`, plan.Hosts[0])
	return nil
}

// findSystemPrograms adds the directories of nft and iptables to PATH, because su keeps one without them.
func findSystemPrograms() error { return os.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin") }

func keep(c *cli.Context, _ *iostreams.Streams, d keeper.Dir) error { return d.Keep(c.Context, nil) }

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "Name", Header: "HOST"}, {Field: "Current"}, {Field: "Address", Header: "ADDRESS"}, {Field: "Power", Header: "POWER"},
		{Field: "Daemon", Header: "DAEMON"}, {Field: "Swarm", Header: "SWARM"},
		{Field: "Gateway", Header: "GATEWAY"}, {Field: "Socket", Header: "SOCKET"}, {Field: "Log", Header: "LOG"},
	},
	Default: []formatter.Cell{
		{Text: "{{.Name}}{{if .Current}} *{{end}}"}, {Text: "{{.Address}}", DropOrder: 1}, {Text: "{{.Power}}"}, {Text: "{{.Daemon}}"}, {Text: "{{.Swarm}}"},
	},
	Quiet: "Name",
}

func ls(c *cli.Context, s *iostreams.Streams, d keeper.Dir) error {
	ctx, stop := context.WithTimeout(c.Context, c.Duration("timeout"))
	defer stop()
	return list(ctx, c, s, d)
}

func list(ctx context.Context, c *cli.Context, s *iostreams.Streams, d keeper.Dir) error {
	r, err := d.Ask(ctx, keeper.VerbList)
	if err != nil {
		return err
	}
	current, err := conn.SelectedContext(c, s)
	if err != nil {
		return err
	}
	var rows []formatter.Row
	for _, h := range r.Hosts {
		rows = append(rows, formatter.Row{
			"Name": h.Name, "Current": current == contextstore.OfSocket(d.HostSocket(h.Name)), "Address": h.Address.String(), "Power": h.Power,
			"Daemon": h.Daemon, "Swarm": h.Swarm, "Gateway": h.Gateway.String(), "Socket": d.HostSocket(h.Name), "Log": h.Log,
		})
	}
	defer s.Warnings(r.Warnings)
	return table.Print(s.Out, formatter.OptionsFrom(s, c), rows)
}

func hostUsage(c *cli.Context, want string) error {
	return iostreams.WithHint(iostreams.UsageError("%s: want %s", iostreams.CommandPath(c.Command.HelpName), want), `"ctl lab ls" lists the hosts`)
}

// askForEach sends the name of the command to the keeper, once for each host.
func askForEach(c *cli.Context, s *iostreams.Streams, d keeper.Dir) error {
	if !c.Args().Present() {
		return hostUsage(c, "a host")
	}
	var errs []error
	for _, host := range c.Args().Slice() {
		r, err := d.Ask(c.Context, c.Command.Name, host)
		if err == nil {
			err = s.Println("%s", r.Text)
		}
		errs = append(errs, err)
		if err != nil && r.Err == "" { // the other hosts would get the same error
			break
		}
	}
	return errors.Join(errs...)
}

func use(c *cli.Context, s *iostreams.Streams, d keeper.Dir) error {
	if c.Args().Len() != 1 {
		return hostUsage(c, "one host")
	}
	host := c.Args().First()
	r, err := d.Ask(c.Context, keeper.VerbFind, host)
	if err != nil {
		return err
	}
	if err := contextstore.Open(s.Getenv).Use(contextstore.OfSocket(d.HostSocket(host))); err != nil {
		return err
	}
	if s.Getenv("CTL_HOST")+s.Getenv("CTL_CONTEXT") != "" {
		s.Warn("CTL_HOST or CTL_CONTEXT is set and overrides this choice")
	}
	if power := r.Hosts[0].Power; power != "on" {
		s.Warn(host + " is " + power)
	}
	return s.Println("%s", host)
}

func down(c *cli.Context, s *iostreams.Streams, d keeper.Dir) error {
	if err := findSystemPrograms(); err != nil {
		return err
	}
	found, err := d.Down(c.Context)
	if err != nil {
		return err
	}
	store := contextstore.Open(s.Getenv)
	if current, err := store.Current(); err == nil && strings.HasPrefix(current, contextstore.OfSocket(string(d)+"/")) {
		if err := store.Use(contextstore.Default); err != nil {
			return err
		}
		defer s.Info("your commands go to the daemon of this machine now")
	}
	if !found {
		s.Info("there is no lab in %s", d)
		return nil
	}
	return s.Println("the lab is removed")
}
