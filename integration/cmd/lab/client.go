package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/skep-project/skep/cli/lab/keeper"
	"github.com/skep-project/skep/integration/internal/lab"
)

// ask sends a request to the keeper and prints its reply.
func ask(ctx context.Context, d keeper.Dir, out io.Writer, verb string, args []string) error {
	r, err := d.Ask(ctx, verb, args...)
	if err == nil {
		_, err = io.WriteString(out, r.Text)
	}
	return err
}

// up starts a keeper and returns when its hosts run.
func up(ctx context.Context, d keeper.Dir, args []string, out io.Writer) error {
	plan, err := parseUp(args)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "starting hosts: %d\n", len(plan.Hosts))
	if err := d.Up(ctx, plan, "-dir", string(d), "keep"); err != nil {
		return err
	}
	list := exec.CommandContext(ctx, filepath.Join(plan.Bin, "ctl"), "lab", "ls", "--dir", string(d))
	list.Stdout, list.Stderr = out, os.Stderr
	if err := list.Run(); err != nil {
		return fmt.Errorf("list the hosts: %w", err)
	}
	_, err = io.WriteString(out, welcome)
	return err
}

// welcome is the introduction that "lab up" prints.
const welcome = `
bin/ctl lab sh HOST     open a shell on a host; the lab's registry has alpine, busybox, redis and csidriver
bin/ctl lab kill HOST   cut the power of a host; start HOST restores it
bin/lab image nginx     add nginx or postgres to the registry
bin/lab partition A B   drop all packets between two hosts; heal ends all network faults
bin/lab log -f HOST     follow the log of a daemon; its metrics: http://ADDRESS:9323/metrics
bin/ctl lab down        remove the lab
`

func parseUp(args []string) (keeper.Plan, error) {
	plan := keeper.Plan{Offline: true}
	flags := flag.NewFlagSet("up", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	count := flags.Int("hosts", 5, "")
	flags.IntVar(&plan.Managers, "swarm", 0, "")
	flags.StringVar(&plan.Bin, "bin", "", "")
	if err := flags.Parse(args); err != nil || flags.NArg() > 0 {
		return plan, fmt.Errorf("up: %w", errUsage)
	}
	plan.Hosts = keeper.DefaultNames(*count)
	err := plan.Check()
	if err == nil {
		plan.Bin, err = findBin(plan.Bin)
	}
	return plan, err
}

// findBin returns the directory of the programs that hosts run. An empty dir means this
// program's own directory. It returns an error if a program is missing.
func findBin(dir string) (string, error) {
	if dir == "" {
		exe, err := os.Executable()
		if err != nil {
			return "", err
		}
		dir = filepath.Dir(exe)
	}
	for _, name := range []string{"ctl", "containerd", "runc"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			return "", fmt.Errorf("%s is not in %s; run make build runtime", name, dir)
		}
	}
	return filepath.Abs(dir) // the keeper has another working directory
}

// addImages adds images to the registry. It builds them first, because the keeper executes one request at a time.
func addImages(ctx context.Context, d keeper.Dir, names []string, out io.Writer) error {
	if len(names) == 0 {
		return fmt.Errorf("image: want the name of an image: %w", errUsage)
	}
	if _, err := d.Ask(ctx, keeper.VerbList); err != nil { // before a long download
		return err
	}
	if err := lab.BuildImages(ctx, names...); err != nil {
		return err
	}
	return ask(ctx, d, out, "image", names)
}

// showLog prints the log of a host's daemons.
func showLog(ctx context.Context, d keeper.Dir, args []string, out io.Writer) error {
	follow := len(args) == 2 && args[0] == "-f"
	if len(args) != 1 && !follow {
		return fmt.Errorf("log: want a host: %w", errUsage)
	}
	r, err := d.Ask(ctx, keeper.VerbFind, args[len(args)-1])
	if err != nil {
		return err
	}
	tail := exec.CommandContext(ctx, "tail", "-n", "+1", r.Hosts[0].Log)
	if follow {
		tail = exec.CommandContext(ctx, "tail", "-n", "20", "-F", r.Hosts[0].Log)
	}
	tail.Stdout = out
	if err := tail.Run(); ctx.Err() == nil {
		return err
	}
	return nil
}
