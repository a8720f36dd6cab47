// Package install contains "ctl install" and "ctl uninstall", for the one file: a ctl that contains its container runtime.
//
// It owns the files below /usr/local and the systemd unit. The daemon owns the node.
//
// Invariant: the list of installed files names a file before it is written. So both commands can be repeated after an
// interruption at any point.
package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/agent/containerd/bundle"
	"github.com/skep-project/skep/cli/completion"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/man"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/packaging"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// Paths on the host.
const (
	program  = "/usr/local/bin/ctl"
	libDir   = "/usr/local/lib/skep"
	previous = libDir + "/ctl.previous"
	listFile = libDir + "/installed"
	unit     = "/etc/systemd/system/skep.service"
	settings = "/etc/default/skep"
	stateDir = "/var/lib/skep"
	packaged = "/usr/lib/skep/ctl"
)

var completions = map[string]string{
	"bash": "/usr/local/share/bash-completion/completions/ctl",
	"zsh":  "/usr/local/share/zsh/site-functions/_ctl",
	"fish": "/usr/local/share/fish/vendor_completions.d/ctl.fish",
}

// Command returns "ctl install". app returns the commands for the manual pages.
func Command(s *iostreams.Streams, app func() *cli.App) *cli.Command {
	return &cli.Command{
		Name:  "install",
		Usage: "install this program on this host, or upgrade to it, and start the daemon",
		Description: "The program is copied to " + program + ", with a systemd unit, completion and manual pages. " +
			"A daemon of another version is restarted, and its containers keep running. The command can be repeated.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "no-start", Usage: "do not start or restart the daemon now; it starts with the host"},
			&cli.BoolFlag{Name: "previous", Usage: "go back to the version before the last upgrade"},
		},
		Action: func(c *cli.Context) error {
			if err := checkHost(c); err != nil {
				return err
			}
			if c.Bool("previous") {
				return goBack(c.Context, s, c.Bool("no-start"))
			}
			return install(c.Context, s, app(), c.Bool("no-start"))
		},
	}
}

// checkHost returns an error if a command cannot change this host.
func checkHost(c *cli.Context) error {
	name := c.Command.Name
	switch {
	case c.Args().Present():
		return iostreams.UsageError("%s: want no arguments", name)
	case os.Geteuid() != 0:
		return iostreams.WithHint(fmt.Errorf("%s: only root can change this host", name), "run the command with sudo")
	case exists(packaged):
		return iostreams.WithHint(fmt.Errorf("%s: the package skep is installed on this host", name), "upgrade it with apt, or remove it, which keeps the node: apt remove skep")
	case !exists("/run/systemd/system"):
		return iostreams.WithHint(fmt.Errorf("%s: this host does not run systemd", name), `let its init system start "ctl daemon"`)
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// lock keeps other installations from this host until the caller closes the result.
func lock() (io.Closer, error) {
	run, err := os.OpenRoot("/run")
	if err != nil {
		return nil, err
	}
	defer run.Close() //nolint:errcheck // the lock outlives it
	return durable.Lock(run, "skep-install.lock")
}

func install(ctx context.Context, s *iostreams.Streams, app *cli.App, noStart bool) error {
	held, err := lock()
	if err != nil {
		return fmt.Errorf("install: %w", err)
	}
	defer held.Close() //nolint:errcheck // the lock also ends with the process
	if target, _ := os.Readlink(unit); target == os.DevNull {
		return iostreams.WithHint(errors.New("install: the unit skep.service is masked"), "systemctl unmask skep")
	}
	// Here, so that a full disk stops the installation before it changes anything, and the restart is short.
	if _, err := bundle.Unpack(bundle.Self, bundle.Parents(stateDir)); errors.Is(err, bundle.ErrNone) {
		return iostreams.WithHint(fmt.Errorf("install: %w", err), `in the source directory, run "make install"`)
	} else if err != nil {
		return fmt.Errorf("install: %w", err)
	}
	if err := writeFiles(s, app); err != nil {
		return iostreams.WithHint(fmt.Errorf("install: %w", err), "remove the cause and repeat the command; a daemon that runs is not changed yet")
	}
	if _, err := exec.LookPath("nft"); err != nil {
		s.Warn("this host has no program nft, which networks and published ports need; install the package nftables")
	}
	if err := errors.Join(systemctl(ctx, "daemon-reload"), systemctl(ctx, "reenable", unitName)); err != nil { // replaces the link of a removed package
		return fmt.Errorf("install: %w", err)
	}
	if noStart {
		return s.Println("Installed %s. To start its daemon: systemctl restart skep", version.Version)
	}
	info, err := startDaemon(ctx, s)
	switch {
	case err != nil && exists(previous):
		return iostreams.WithHint(fmt.Errorf("install: %w", err), `"journalctl -u skep" shows the reason, and "ctl install --previous" goes back`)
	case err != nil:
		return iostreams.WithHint(fmt.Errorf("install: %w", err), `"journalctl -u skep" shows the reason`)
	case info.GetState() == localv1.State_STATE_INACTIVE:
		return s.Println(`Installed %s, and the daemon runs. Next: "ctl swarm init" or "ctl swarm join".`, version.Version)
	case info.GetState() == localv1.State_STATE_LOCKED:
		s.Warn(`this manager is locked; unlock it with "ctl swarm unlock"`)
	case info.GetState() == localv1.State_STATE_ERROR:
		return iostreams.WithHint(fmt.Errorf("install: the daemon runs, but its node does not: %s", info.GetError()), `"ctl install --previous" goes back to the former version`)
	}
	return s.Println("Installed %s, and the daemon runs.", version.Version)
}

// writeFiles writes the files of this version, and keeps the program that it replaces.
func writeFiles(s *iostreams.Streams, app *cli.App) error {
	files, err := filesOf(s, app)
	if err != nil {
		return err
	}
	host := installation{list: listFile, warn: s.Warn}
	if err := host.keepReplaced(files[len(files)-1], previous); err != nil {
		return err
	}
	if !exists(settings) { // it is the operator's from now on
		if err := (file{path: settings, data: []byte(packaging.Default), mode: 0o640}).write(); err != nil {
			return err
		}
	}
	return host.update(files)
}

// filesOf returns the files of this version, the program last.
func filesOf(s *iostreams.Streams, app *cli.App) ([]file, error) {
	files := []file{{path: unit, data: []byte(strings.ReplaceAll(packaging.Unit, "/usr/bin/ctl", program)), mode: 0o644, editable: true}}
	for shell, path := range completions {
		script, err := completion.Script(shell)
		if err != nil {
			return nil, err
		}
		files = append(files, file{path: path, data: script, mode: 0o644})
	}
	pages, err := man.Pages(app, man.ThisBuild(s))
	if err != nil {
		return nil, err
	}
	for _, p := range pages {
		files = append(files, file{path: p.PathIn("/usr/local/share/man"), data: []byte(p.Text), mode: 0o644})
	}
	self, err := os.ReadFile(bundle.Self)
	return append(files, file{path: program, data: self, mode: 0o755}), err
}

// goBack lets the previous program install itself, because only it has its unit and its runtime.
func goBack(ctx context.Context, s *iostreams.Streams, noStart bool) error {
	cmd := exec.CommandContext(ctx, previous, "install", fmt.Sprintf("--no-start=%t", noStart))
	cmd.Stdout, cmd.Stderr = s.Out, s.Err
	err := cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		return iostreams.Status(exit.ExitCode()) // it has printed its error
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return iostreams.WithHint(errors.New("install: this host has no previous version"), `run "install" with the ctl of the version that you want`)
	case err != nil:
		return fmt.Errorf("install the previous version: %w", err)
	}
	return removeFile(previous) // it is the newer version now, to which a repeated command must not return
}
