package backupspec

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The environment variables that hold the [Options].
const (
	keepRevisionVariable = "SKEP_BACKUP_KEEP_REVISION"
	acceptedVariable     = "SKEP_BACKUP_ACCEPT_MISMATCH"
)

// Options are the settings of a job that version 0.3.0 does not know. They are environment variables, because that version refuses
// unknown arguments and ignores unknown variables.
type Options struct {
	// KeepRevision grows each time that a user gives --keep. See [Retention].
	KeepRevision uint32
	// Accepted has the volumes whose command is meant to print other files than those of the volume, such as a dump.
	Accepted []string
}

// ParseOptions reads the options from an environment. An invalid value counts as not set, which never deletes more backups.
func ParseOptions(env []string) (o Options) {
	for _, variable := range env {
		name, value, _ := strings.Cut(variable, "=")
		if number, err := strconv.ParseUint(value, 10, 32); name == keepRevisionVariable && err == nil {
			o.KeepRevision = uint32(number)
		}
		if name == acceptedVariable && value != "" {
			o.Accepted = strings.Split(value, ",")
		}
	}
	return o
}

// OptionsOf returns the options of a template, which can be nil.
func OptionsOf(t *modelv1.TaskTemplate) Options { return ParseOptions(t.GetContainer().GetEnv()) }

// Apply returns env with the options in place of its own. The other variables stay.
func (o Options) Apply(env []string) []string {
	env = slices.DeleteFunc(slices.Clone(env), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return name == keepRevisionVariable || name == acceptedVariable
	})
	if o.KeepRevision != 0 {
		env = append(env, fmt.Sprintf("%s=%d", keepRevisionVariable, o.KeepRevision))
	}
	if len(o.Accepted) > 0 {
		env = append(env, acceptedVariable+"="+strings.Join(o.Accepted, ","))
	}
	return env
}
