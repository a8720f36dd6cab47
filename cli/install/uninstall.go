package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/moby/sys/mountinfo"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/agent/logs"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/installdir"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/packaging"
)

// UninstallCommand returns "ctl uninstall".
func UninstallCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "uninstall",
		Usage: `stop the daemon and the containers of this host, and remove what "ctl install" has installed`,
		Description: "The swarm replaces the tasks on other nodes. Without --purge, the node stays in " + defaultDirs.state +
			` and returns with the next "ctl install". A manager or witness must leave the swarm or be demoted first.`,
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "purge", Usage: "also delete the node: its keys, volumes, images and logs, and " + settings},
			&cli.BoolFlag{Name: "force", Usage: "also uninstall a manager or witness; the swarm can lose its quorum, or with --purge its only state"},
		},
		Action: func(c *cli.Context) error {
			if err := checkHost(c); err != nil {
				return err
			}
			return uninstall(c.Context, s, c.Bool("purge"), c.Bool("force"))
		},
	}
}

func uninstall(ctx context.Context, s *iostreams.Streams, purge, force bool) error {
	held, err := lock()
	if err != nil {
		return fmt.Errorf("uninstall: %w", err)
	}
	defer held.Close()
	prefix := installdir.Find()
	if !exists(prefix.List()) && (!purge || !exists(defaultDirs.state)) {
		return errors.New(`uninstall: "ctl install" has installed nothing on this host`)
	}
	if readDirs() != defaultDirs {
		return iostreams.WithHint(fmt.Errorf("uninstall: %s gives the daemon other directories, whose containers this command does not find", settings),
			`run "ctl swarm leave", remove --state-dir and --run-dir from that file, repeat the command, and delete those directories`)
	}
	if !force && (exists(defaultDirs.state+"/raft") || exists(defaultDirs.state+"/witness")) { // also without a daemon that answers
		return iostreams.WithHint(errors.New("uninstall: this node is a manager or the witness, and the swarm may need it"),
			`demote it first with "ctl node demote NODE"; the last manager ends the swarm with "ctl swarm leave --force"`)
	}
	err = stopNode(ctx, s, prefix.Program())
	if err == nil && purge {
		err = deleteNode()
	}
	if err == nil {
		err = removeInstallation(ctx, s, prefix)
	}
	switch {
	case err != nil:
		return iostreams.WithHint(fmt.Errorf("uninstall: %w", err), `remove the cause and repeat the command; "ctl install" and then "systemctl enable --now skep" start the node again`)
	case purge:
		return s.Println(`Uninstalled, and the node is deleted. A swarm lists it until "ctl node rm".`)
	}
	return s.Println("Uninstalled. The node stays in %s.", defaultDirs.state)
}

// stopNode ends all processes of the node, and keeps the daemon from starting with the host.
func stopNode(ctx context.Context, s *iostreams.Streams, program string) error {
	if exists(unit) {
		if err := systemctl(ctx, "disable", unitName); err != nil {
			return err
		}
	}
	s.Info("stopping the daemon and its containers")
	stop := exec.CommandContext(ctx, "/bin/sh", "-s", "remove")
	stop.Stdin, stop.Stderr, stop.Env = strings.NewReader(packaging.StopScript), s.Err, append(os.Environ(), "SKEP_PROGRAM="+program)
	if err := stop.Run(); err != nil {
		return fmt.Errorf("stop the daemon and its containers: %w", err)
	}
	if _, err := askDaemon(ctx); err == nil {
		return errors.New("a daemon of another program still runs on this host")
	}
	return nil
}

// shim matches the command line of the shim of a task.
var shim = lazy.Regexp(`^[^\x00]*containerd-shim[^\x00]*\x00-namespace\x00skep\x00`)

// deleteNode deletes the state, the logs and the settings. It deletes nothing while a container runs, or another file system is
// mounted below them.
func deleteNode() error {
	commands, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, path := range commands {
		if line, _ := os.ReadFile(path); shim().Match(line) { // the process can have ended
			return errors.New(`containers of the node still run in another containerd; "ctr --namespace skep task ls" lists them`)
		}
	}
	dirs := []string{defaultDirs.state, defaultDirs.run, logs.DefaultDir}
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return fmt.Errorf("list the mounts: %w", err)
	}
	for _, dir := range dirs {
		if at := mountBelow(mounts, dir); at != "" {
			return fmt.Errorf("a file system is mounted at %s, whose files would be deleted", at)
		}
	}
	if err := removeCSIDir(filepath.Join(defaultDirs.state, "csi")); err != nil {
		return err
	}
	errs := []error{removeFile(settings)}
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
		for _, e := range entries {
			errs = append(errs, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
		_ = os.Remove(dir) // it can be the mount point of a disk
	}
	_ = os.Remove("/run/containerd/runc/skep") // runc's state; another daemon of this host can have containers there
	return errors.Join(errs...)
}

// removeCSIDir deletes the records and the empty directories of package agent/csi. It returns an error if anything else is
// left, which can be the data of a cluster volume.
func removeCSIDir(dir string) error {
	remove := func(pattern string, how func(path string) error) {
		found, _ := fs.Glob(os.DirFS(dir), pattern) // the patterns are valid
		for _, name := range found {
			_ = how(filepath.Join(dir, name)) // the last step fails too
		}
	}
	remove("_records/*", os.Remove)
	for _, pattern := range []string{"*/*/*", "*/*", "*"} {
		remove(pattern, syscall.Rmdir)
	}
	if err := syscall.Rmdir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove %s, which can have data of cluster volumes: %w", dir, err)
	}
	return nil
}

// mountBelow returns a mount point below dir, or "".
func mountBelow(mounts []*mountinfo.Info, dir string) string {
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	for _, m := range mounts {
		if strings.HasPrefix(m.Mountpoint, dir+"/") {
			return m.Mountpoint
		}
	}
	return ""
}

// removeInstallation removes the files, the list last.
func removeInstallation(ctx context.Context, s *iostreams.Streams, prefix installdir.Prefix) error {
	in := installation{list: prefix.List(), warn: s.Warn}
	listed, err := in.entries()
	if err != nil {
		return err
	}
	parents := bundle.Parents(defaultDirs.state)
	if err := errors.Join(bundle.RemoveUnused(parents, ""), removeFile(prefix.Previous()), removeFile(prefix.Newer()), in.removeFiles(listed)); err != nil {
		return err
	}
	err = errors.Join(removeFile(prefix.List()), systemctl(ctx, "daemon-reload"))
	for _, dir := range append(parents, prefix.Lib()) {
		_ = os.Remove(dir) // fails if an operator has files there
	}
	return err
}
