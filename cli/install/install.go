// Package install contains "ctl install" and "ctl uninstall", for the one file: a ctl that contains its container runtime.
//
// It owns the files below /usr/local or /opt, and the systemd unit. The daemon owns the node.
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
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/agent/hostcheck"
	"github.com/skep-project/skep/cli/completion"
	"github.com/skep-project/skep/cli/host"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/man"
	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/installdir"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/packaging"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Paths on the host. Package installdir has the others.
const (
	unit     = "/etc/systemd/system/skep.service"
	settings = host.SettingsFile
	packaged = "/usr/lib/skep/ctl"
)

// completions has the paths below the directory "share", by shell.
var completions = map[string]string{
	"bash": "/bash-completion/completions/ctl",
	"zsh":  "/zsh/site-functions/_ctl",
	"fish": "/fish/vendor_completions.d/ctl.fish",
}

// Command returns "ctl install". app returns the commands for the manual pages.
func Command(s *iostreams.Streams, app func() *cli.App) *cli.Command {
	return &cli.Command{
		Name:  "install",
		Usage: "install this program on this host, or upgrade to it, and start the daemon",
		Description: "The program is copied to " + installdir.Usual.Program() + ", with a systemd unit, completion and manual pages. " +
			"If " + string(installdir.Usual) + " is read-only, the program is " + installdir.Fallback.Program() + ". " +
			"A running daemon of another version is restarted, and its containers keep running. An upgrade leaves a stopped or disabled daemon as it is. The command can be repeated.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "no-start", Usage: "do not start or restart the daemon now; unless it is disabled, it starts with the host"},
			&cli.BoolFlag{Name: "previous", Usage: "go back to the version before the last upgrade"},
			&cli.BoolFlag{Name: "force", Usage: "install although the swarm or a node is too old for this version, the swarm is too new for --previous, or the firewall would close published ports"},
			&cli.BoolFlag{Name: goingBackFlag, Hidden: true},
		},
		Action: func(c *cli.Context) error {
			if err := checkHost(c); err != nil {
				return err
			}
			o := options{noStart: c.Bool("no-start"), goingBack: c.Bool(goingBackFlag), force: c.Bool("force")}
			if c.Bool("previous") {
				return goBack(c.Context, s, o)
			}
			return install(c.Context, s, app(), o)
		},
	}
}

// goingBackFlag is the flag with which --previous runs the previous program. Every later version passes it.
const goingBackFlag = "going-back"

type options struct{ noStart, goingBack, force bool }

// checkHost returns an error if a command cannot change this host.
func checkHost(c *cli.Context) error {
	name := c.Command.Name
	switch {
	case c.Args().Present():
		return iostreams.UsageError("%s: want no arguments", name)
	case os.Geteuid() != 0:
		return iostreams.WithHint(fmt.Errorf("%s: only root can change this host", name), "run the command with sudo")
	case exists(packaged):
		return iostreams.WithHint(fmt.Errorf("%s: the package skep is installed on this host", name), `use apt or dnf; or run "apt remove skep" or "dnf remove skep" first, which stops the containers and keeps the node`)
	case !exists("/run/systemd/system"):
		return iostreams.WithHint(fmt.Errorf("%s: this host does not run systemd", name), `let its init system start "ctl daemon"`)
	}
	return host.AddSystemPath()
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

func install(ctx context.Context, s *iostreams.Streams, app *cli.App, o options) error {
	held, err := lock()
	if err != nil {
		return fmt.Errorf("install: %w", err)
	}
	defer held.Close()
	prefix := installdir.Find()
	files, err := filesOf(s, app, prefix)
	if err != nil {
		return fmt.Errorf("install: %w", err)
	}
	in := installation{list: prefix.List(), warn: s.Warn}
	if err := checkUnit(in, files[0]); err != nil {
		return err
	}
	if !o.force && !o.goingBack {
		swarm := askSwarm(ctx)
		err := checkFloor(swarm)
		if swarm == nil && levelOf(ctx, prefix.Program()) == featurelevel.Floor { // on a manager, the rise of the level has this check
			err = checkPublishedPorts(hostcheck.PublishedPorts(ctx))
		}
		if err != nil {
			return err
		}
	}
	// Here, so that a full disk stops the installation before it changes anything, and the restart is short.
	if _, err := bundle.Unpack(bundle.Self, bundle.Parents(readDirs().state)); errors.Is(err, bundle.ErrNone) {
		return iostreams.WithHint(fmt.Errorf("install: %w", err), bundle.InstallHint)
	} else if err != nil {
		return fmt.Errorf("install: %w", err)
	}
	before, err := inspect(ctx, in, files[len(files)-1])
	if err == nil {
		err = forgetPackage(ctx)
	}
	if err == nil && !before.installed {
		err = enableFirst(ctx, in, files)
	}
	if err == nil {
		err = writeFiles(in, prefix, files, o)
	}
	if err == nil {
		err = systemctl(ctx, "daemon-reload")
	}
	if err != nil {
		return iostreams.WithHint(fmt.Errorf("install: %w", err), "remove the cause and repeat the command; a daemon that runs is not changed yet")
	}
	if prefix == installdir.Fallback {
		s.Info("the program is %s, because %s was read-only", prefix.Program(), installdir.Usual)
	}
	host.WarnOfProblems(ctx, s, host.ParseSettings(readSettings()))
	before.enabled = systemctl(ctx, "is-enabled", unitName) == nil // only now, because the unit can have been missing
	if !before.enabled {
		s.Info("the daemon stays disabled; to let it start with the host: systemctl enable skep")
	}
	if o.noStart || !before.startsDaemon() {
		return s.Println("Installed %s. To start its daemon: systemctl restart skep", version.Version)
	}
	return start(ctx, s, prefix, o)
}

// enableFirst enables the unit of a first installation, before the program is written. A repeated command would otherwise take an
// interrupted installation for one that the operator has disabled.
func enableFirst(ctx context.Context, in installation, files []file) error {
	if err := in.update(files[:len(files)-1]); err != nil {
		return err
	}
	return errors.Join(systemctl(ctx, "daemon-reload"), systemctl(ctx, "reenable", unitName)) // replaces the link of a removed package
}

// checkUnit returns an error if the next unit cannot replace that of the host. With other flags, the daemon may not find its node.
func checkUnit(in installation, next file) error {
	if target, _ := os.Readlink(next.path); target == os.DevNull {
		return iostreams.WithHint(errors.New("install: the unit skep.service is masked"), "systemctl unmask skep")
	}
	listed, err := in.entries()
	text, has := read(next.path)
	if err != nil || slices.Contains(listed, has) {
		return err
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); (strings.HasPrefix(line, "ExecStart=") || strings.HasPrefix(line, "Environment")) && !strings.Contains(string(next.data), line+"\n") {
			name, _, _ := strings.Cut(line, "=") // the value can have a password
			return iostreams.WithHint(fmt.Errorf("install: %s has its own line %s, which would be lost", next.path, name),
				"move its flags to SKEP_FLAGS and its variables to "+settings+", delete the unit, and repeat the command")
		}
	}
	return nil
}

// start starts the daemon and reports the state of its node.
func start(ctx context.Context, s *iostreams.Streams, prefix installdir.Prefix, o options) error {
	info, err := startDaemon(ctx, s, prefix.Program())
	if err == nil && info.GetState() == localv1.State_STATE_ERROR {
		err = fmt.Errorf("the daemon runs, but its node does not: %s", info.GetError())
	}
	hint := `"journalctl -u skep" shows the reason`
	switch {
	case err != nil && o.goingBack:
		return iostreams.WithHint(fmt.Errorf("install: %w", err), hint+`, and "`+prefix.Newer()+` install" returns to the newer version`)
	case err != nil && exists(prefix.Previous()):
		return iostreams.WithHint(fmt.Errorf("install: %w", err), hint+`, and "ctl install --previous" goes back`)
	case err != nil:
		return iostreams.WithHint(fmt.Errorf("install: %w", err), hint)
	case info.GetState() == localv1.State_STATE_INACTIVE:
		return s.Println(`Installed %s, and the daemon runs. Next: "ctl swarm init" or "ctl swarm join".`, version.Version)
	case info.GetState() != localv1.State_STATE_ACTIVE:
		s.Warn(`the node is locked or has no contact with a manager yet; see "ctl info" before you go on with another host`)
	case info.GetRole() == modelv1.Role_ROLE_MANAGER && o.force && info.GetError() != "":
		s.Warn(info.GetError())
	}
	return s.Println("Installed %s, and the daemon runs.", version.Version)
}

// writeFiles writes the files of this version, and keeps the program that it replaces.
func writeFiles(in installation, prefix installdir.Prefix, files []file, o options) error {
	kept := prefix.Previous()
	if o.goingBack {
		kept = prefix.Newer()
	}
	if err := in.keepReplaced(files[len(files)-1], kept); err != nil {
		return err
	}
	if !exists(settings) { // it is the operator's from now on
		if err := (file{path: settings, data: []byte(packaging.Default), mode: 0o640}).write(); err != nil {
			return err
		}
	}
	if err := in.update(files); err != nil || o.goingBack {
		return err
	}
	return removeFile(prefix.Newer())
}

// filesOf returns the files of this version: the unit first, and the program last.
func filesOf(s *iostreams.Streams, app *cli.App, prefix installdir.Prefix) ([]file, error) {
	files := []file{{path: unit, data: []byte(strings.ReplaceAll(packaging.Unit, "/usr/bin/ctl", prefix.Program())), mode: 0o644, editable: true}}
	for shell, path := range completions {
		script, err := completion.Script(shell)
		if err != nil {
			return nil, err
		}
		files = append(files, file{path: prefix.Share() + path, data: script, mode: 0o644})
	}
	pages, err := man.Pages(app, man.ThisBuild(s))
	if err != nil {
		return nil, err
	}
	for _, p := range pages {
		files = append(files, file{path: p.PathIn(prefix.Share() + "/man"), data: []byte(p.Text), mode: 0o644})
	}
	self, err := os.ReadFile(bundle.Self)
	return append(files, file{path: prefix.Program(), data: self, mode: 0o755}), err
}

// goBack lets the previous program install itself, because only it has its unit and its runtime.
func goBack(ctx context.Context, s *iostreams.Streams, o options) error {
	previous := installdir.Find().Previous()
	if !o.force {
		if err := checkWayBack(askSwarm(ctx), levelOf(ctx, previous)); err != nil {
			return err
		}
	}
	cmd := exec.CommandContext(ctx, previous, "install", "--"+goingBackFlag, fmt.Sprintf("--no-start=%t", o.noStart))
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
	return removeFile(previous) // only now, so that an interrupted command can be repeated
}
