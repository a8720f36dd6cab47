package backupspec

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An Action is the first argument of a task.
type Action string

const (
	// Init creates the repository if it does not exist, and lists its backups.
	Init Action = "init"
	// List lists the backups.
	List Action = "list"
	// Save backs up the volumes in [DataDir], and maintains the repository.
	Save Action = "save"
	// Restore fills the volumes in [DataDir] from a backup. It continues an interrupted restore.
	Restore Action = "restore"
)

// A Task is the command line of a container with [Image].
type Task struct {
	Action Action
	// Repository is a location in restic's form.
	Repository string
	// KeepDays is the time for which Save keeps one backup a day. 0 keeps all backups.
	KeepDays int
	// Backup is the id of the backup for Restore. With it, List also compares the volumes of that backup.
	Backup string
}

// Args returns the arguments that [ParseTask] reads.
func (t Task) Args() []string {
	args := []string{string(t.Action), "--repository=" + t.Repository}
	if t.KeepDays != 0 {
		args = append(args, "--keep="+FormatKeep(t.KeepDays))
	}
	if t.Backup != "" {
		args = append(args, "--backup="+t.Backup)
	}
	return args
}

// TestsDeletion reports whether the task finds out that its store is append-only before a backup expires. Only a REST server shows that.
func (t Task) TestsDeletion() bool {
	return t.KeepDays != 0 && strings.HasPrefix(t.Repository, "rest:")
}

// ParseTask parses the arguments of a container.
func ParseTask(args []string) (t Task, err error) {
	if len(args) == 0 || !slices.Contains([]Action{Init, List, Save, Restore}, Action(args[0])) {
		return t, errors.New("want init, list, save or restore as the first argument")
	}
	t.Action = Action(args[0])
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&t.Repository, "repository", "", "")
	flags.StringVar(&t.Backup, "backup", "", "")
	keep := flags.String("keep", "all", "")
	switch {
	case flags.Parse(args[1:]) != nil || flags.NArg() > 0:
		return t, errors.New("want only --repository, --keep and --backup after the first argument")
	case t.Action == Restore && !volumespec.IsBackupID(t.Backup):
		return t, errors.New("--backup: want 64 hexadecimal digits")
	}
	t.KeepDays, err = ParseKeep(*keep)
	return t, errors.Join(err, CheckRepository(t.Repository))
}

// TaskOf returns the task of a template, or the zero value if it has another image or invalid arguments.
func TaskOf(template *modelv1.TaskTemplate) Task {
	if HasImage(template) {
		if t, err := ParseTask(template.GetContainer().GetArgs()); err == nil {
			return t
		}
	}
	return Task{}
}

// Longer times and locations are refused.
const (
	maxKeepDays   = 3650
	maxRepository = 1024
)

// ParseKeep parses a value of --keep into [Task.KeepDays].
func ParseKeep(text string) (int, error) {
	if text == "all" {
		return 0, nil
	}
	number, hasUnit := strings.CutSuffix(text, "d")
	days, err := strconv.Atoi(number)
	if !hasUnit || err != nil || days < 2 || days > maxKeepDays {
		return 0, fmt.Errorf("--keep %.30q: want 2d to %dd, or all", text, maxKeepDays)
	}
	return days, nil
}

var repository = lazy.Regexp(`^(rest:https?://|s3:|azure:|b2:|swift:)[\w\[][\w.:/%+=~\[\]-]*$`)

// CheckRepository returns an error for a location that the image cannot use. It does not quote the location, which can
// contain a password.
func CheckRepository(location string) error {
	switch {
	case strings.Contains(location, "@"):
		return errors.New("--repository: each viewer can read it, so put RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD into the secret of --login")
	case len(location) > maxRepository || !repository().MatchString(location):
		return fmt.Errorf("--repository: want s3:HOST/BUCKET, rest:https://HOST, or azure:, b2: or swift: with CONTAINER:/PATH, in at most %d bytes", maxRepository)
	}
	return nil
}
