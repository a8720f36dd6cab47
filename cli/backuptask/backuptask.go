// Package backuptask is the hidden command "ctl backup-task", the entrypoint of the backup image. It runs restic for one
// [backupspec.Task], and prints one [backupspec.Result].
//
// Package cli/volume/backup creates the jobs and reads the results. The agent makes the snapshots.
//
// Invariants: all that a run must know of earlier ones is in the tags of their snapshots, so an append-only store can keep it. A run
// reports a backup only after a check has passed. Only init creates a repository. No output contains the password or a secret of the login.
package backuptask

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/volumespec"
)

// storeTimeout is the time after which a store that has never answered fails the task, so that a wrong address shows quickly. After the
// first answer, maxOutage applies.
const storeTimeout = 30 * time.Second

// A container has the surroundings of a task.
type container struct {
	program, passwordFile, loginFile string
	dataDir, tempDir, cgroupDir      string
	// report is the value of [volumespec.SnapshotVariable].
	report       string
	options      backupspec.Options
	storeTimeout time.Duration
	diskSpace    func(dir string) (free, total int64, err error)
}

// Command returns the command.
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name: backupspec.Command, Usage: "run restic in a container of the backup image", ArgsUsage: "...", Hidden: true, SkipFlagParsing: true,
		Action: func(c *cli.Context) error {
			args := c.Args().Slice()
			if c.Args().First() == "--" { // from argv.Order
				args = args[1:]
			}
			return container{
				program: backupspec.ResticFile, passwordFile: backupspec.PasswordFile, loginFile: backupspec.LoginFile,
				dataDir: backupspec.DataDir, tempDir: backupspec.TempDir, cgroupDir: "/sys/fs/cgroup",
				report: os.Getenv(volumespec.SnapshotVariable), options: backupspec.ParseOptions(os.Environ()),
				storeTimeout: storeTimeout, diskSpace: diskSpace,
			}.main(c.Context, args, s.Out, s.Err)
		},
	}
}

// A run is the state of one task.
type run struct {
	container
	task     backupspec.Task
	login    login
	progress *progress
	// workDir is below tempDir, and ends with the run.
	workDir string
	// answered is true after the first call of restic.
	answered bool
	// devices has the paths that a backup leaves out, because no container may create a device and the whole restore would fail.
	devices []string
	result  backupspec.Result
}

// main runs a task and prints its result.
func (c container) main(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	r := &run{container: c, progress: &progress{out: stderr}, result: backupspec.Result{Version: backupspec.ResultVersion}}
	err := watch(ctx, progressInterval, r.progress.print, func(ctx context.Context) error { return r.do(ctx, args) })
	results := json.NewEncoder(stdout)
	results.SetEscapeHTML(false) // operators read it in the log
	if err == nil {
		return results.Encode(r.result)
	}
	if ctx.Err() != nil && !errors.Is(err, errStopped) {
		err = errStopped
	}
	r.result.Error, r.result.Hint = err.Error(), errRestic.hint
	if f, ok := errors.AsType[*failure](err); ok {
		r.result.Hint = f.hint
	}
	_ = results.Encode(r.result) // the task fails anyway
	return iostreams.Status(1)
}

func (r *run) do(ctx context.Context, args []string) (err error) {
	if r.task, err = backupspec.ParseTask(args); err != nil {
		return errJob.with(err)
	}
	if _, err := os.Stat(r.passwordFile); err != nil {
		return errJob.with(err)
	}
	if r.login, err = readLogin(r.loginFile, r.task.Repository); err != nil {
		return errLoginFile.with(err)
	}
	if r.workDir, err = os.MkdirTemp(r.tempDir, "restic-"); err != nil {
		return errTempDir.with(err)
	}
	defer os.RemoveAll(r.workDir) //nolint:errcheck // at the latest, it ends with the container
	found, err := r.list(ctx)
	if r.task.Action == backupspec.Init {
		err = r.initialize(ctx, err)
	}
	switch {
	case err != nil:
		return err
	case r.task.Action == backupspec.Save:
		return r.save(ctx, found)
	case r.task.Action == backupspec.Restore:
		return r.restore(ctx, found)
	case found.damage != nil && len(found.backups) == 0:
		return found.damage
	}
	for _, b := range found.backups {
		if b.ID == r.task.Backup && b.MayHaveCopies {
			if err := r.findCopies(ctx, &b.Backup); err != nil {
				return err
			}
		}
		r.result.Backups = append(r.result.Backups, b.Backup)
	}
	return nil
}

// initialize creates the repository if err, the error of its listing, is errNoRepository.
func (r *run) initialize(ctx context.Context, err error) error {
	if errors.Is(err, errNoRepository) {
		r.progress.set("creating the repository")
		err = r.restic(ctx, &call{}, "init")
	}
	if err != nil {
		return err
	}
	return r.checkDeletes(ctx)
}

// volumes returns the sorted names of the mounted volumes.
func (c container) volumes() (names []string, err error) {
	entries, err := os.ReadDir(c.dataDir)
	if err != nil {
		return nil, errJob.with(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	if len(names) == 0 {
		return nil, errJob.with(fmt.Sprintf("it mounts no volume below %s", c.dataDir))
	}
	return names, nil
}
