package backup

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/calendar"
	"github.com/skep-project/skep/internal/shell"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	defaultCron = "@hourly"
	// The deadline of a run is the interval of its schedule, within these limits. A run that hangs must not prevent the next ones.
	minDeadline = time.Hour
	maxDeadline = 7 * 24 * time.Hour
	// A scheduled run fails after so many restarts of its task.
	retries    = 2
	retryDelay = time.Minute
)

// newJob returns a scheduled job with the default settings, and without volumes.
func (r *repository) newJob() *controlv1.ServiceView {
	spec := jobSpec(r.name + backupspec.JobSuffix)
	spec.Schedule = &modelv1.Schedule{Cron: defaultCron, Deadline: int64(minDeadline)}
	spec.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE, MaxAttempts: retries, Delay: int64(retryDelay)}
	return &controlv1.ServiceView{
		Service:  &modelv1.Service{Spec: spec},
		Template: r.template(backupspec.Task{Action: backupspec.Save, KeepDays: defaultKeepDays}, r.withinJob(nil), nil),
	}
}

// change applies a policy and the flags of the repository to a job. All else in the job stays as it is.
func (r *repository) change(job *controlv1.ServiceView, p policy, now time.Time) error {
	spec, t := job.GetService().GetSpec(), job.GetTemplate()
	task := backupspec.TaskOf(t)
	if task.Action != backupspec.Save {
		return refuse("choose another name with --name", "service %s is not a job that saves volumes", nameOf(job))
	}
	if r.ownSecret != "" {
		task.Repository = r.location
		for _, target := range []string{backupspec.PasswordFile, backupspec.LoginFile} {
			setSecret(t, target, backupspec.SecretAt(r.access, target).GetName())
		}
	}
	if p.keepDays != nil {
		task.KeepDays = *p.keepDays
	}
	options := backupspec.OptionsOf(t)
	options.KeepRevision = max(options.KeepRevision, p.keepRevision)
	t.Container.Args, t.Container.Env = task.Args(), options.Apply(t.GetContainer().GetEnv())
	if p.cron != "" && p.cron != spec.GetSchedule().GetCron() {
		spec.Schedule = withCron(spec.GetSchedule(), p.cron, now)
	}
	if mode := spec.GetReplicatedJob(); mode != nil { // a run without a task would save nothing
		mode.Completions = max(1, mode.GetCompletions())
	}
	return changeVolumes(t, p)
}

// withCron returns a schedule, which can be nil, with other times. The deadline follows them, unless an operator has chosen it.
func withCron(old *modelv1.Schedule, cron string, now time.Time) *modelv1.Schedule {
	s := cmp.Or(proto.CloneOf(old), &modelv1.Schedule{})
	s.Cron = cron
	if old == nil || old.GetDeadline() == defaultDeadline(old, now) {
		s.Deadline = defaultDeadline(s, now)
	}
	return s
}

func defaultDeadline(s *modelv1.Schedule, now time.Time) int64 {
	times, err := calendar.Parse(s)
	if err != nil { // a time zone that only the managers know
		return s.GetDeadline()
	}
	next := times.Next(now)
	return int64(min(max(times.Next(next).Sub(next), minDeadline), maxDeadline))
}

// changeVolumes adds the volumes of p to a template, and sets their method. A new volume never takes the method of another one:
// a command would print the files of that other volume, and live files would not be consistent.
func changeVolumes(t *modelv1.TaskTemplate, p policy) error {
	pause := cmp.Or(p.maxPause, maxPauseOf(t))
	for _, name := range p.volumes {
		m := mountOf(t, name)
		if m == nil {
			m = volumeMount(name, name)
			m.ReadOnly, t.Container.Mounts = true, append(t.Container.Mounts, m)
		}
		wanted := cmp.Or(p.snapshot, m.GetVolumeSnapshot(), &modelv1.VolumeSnapshot{Method: volumespec.SnapshotFreeze})
		if err := changeAcceptance(t, m, wanted, p.acceptMismatch); err != nil {
			return err
		}
		if isFreeze(wanted) && isFreeze(m.GetVolumeSnapshot()) {
			continue
		}
		if m.VolumeSnapshot = proto.CloneOf(wanted); isFreeze(wanted) {
			m.VolumeSnapshot.MaxPause = int64(pause) // the lowest limit of a job counts
		}
	}
	if n := len(volumesOf(t)); n > maxVolumes {
		return refuse("give the other volumes a job of their own with --name", "a job saves at most %d volumes, got %d", maxVolumes, n)
	}
	if p.maxPause == 0 {
		return nil
	}
	frozen := frozenSnapshots(t)
	if len(frozen) == 0 {
		return iostreams.WithHint(iostreams.UsageError("--max-pause applies only to --snapshot freeze, and no volume of the job has that method"),
			"to change the method, add --snapshot freeze")
	}
	for _, s := range frozen {
		s.MaxPause = int64(p.maxPause)
	}
	return nil
}

// changeAcceptance stores the value of --accept-mismatch for the volume of m, which is about to get the snapshot wanted.
// Without the flag, an earlier acceptance lasts only as long as the command for which it was given.
func changeAcceptance(t *modelv1.TaskTemplate, m *modelv1.Mount, wanted *modelv1.VolumeSnapshot, flag *bool) error {
	accepts := isAccepted(t, m) && proto.Equal(wanted, m.GetVolumeSnapshot())
	if flag != nil {
		if accepts = *flag; accepts && wanted.GetMethod() != volumespec.SnapshotCommand {
			return iostreams.WithHint(iostreams.UsageError("--accept-mismatch applies only to --snapshot command, and volume %s has another method", m.GetSource()),
				"name only the volumes whose command prints a dump")
		}
	}
	options, name := backupspec.OptionsOf(t), path.Base(m.GetTarget())
	switch {
	case !accepts:
		options.Accepted = slices.DeleteFunc(options.Accepted, func(other string) bool { return other == name })
	case !isAccepted(t, m):
		options.Accepted = append(options.Accepted, name)
	}
	t.Container.Env = options.Apply(t.GetContainer().GetEnv())
	return nil
}

// isAccepted reports whether a job accepts an archive that does not match the volume of m.
func isAccepted(t *modelv1.TaskTemplate, m *modelv1.Mount) bool {
	return slices.Contains(backupspec.OptionsOf(t).Accepted, path.Base(m.GetTarget()))
}

func isFreeze(s *modelv1.VolumeSnapshot) bool { return s.GetMethod() == volumespec.SnapshotFreeze }

func frozenSnapshots(t *modelv1.TaskTemplate) (frozen []*modelv1.VolumeSnapshot) {
	for _, m := range t.GetContainer().GetMounts() {
		if isFreeze(m.GetVolumeSnapshot()) {
			frozen = append(frozen, m.GetVolumeSnapshot())
		}
	}
	return frozen
}

// maxPauseOf returns the limit of the pause of a job, or 0 if it freezes no volume.
func maxPauseOf(t *modelv1.TaskTemplate) (limit time.Duration) {
	for _, s := range frozenSnapshots(t) {
		limit = min(cmp.Or(limit, volumespec.LongestMaxPause), volumespec.MaxPause(s))
	}
	return limit
}

// mountOf returns the mount with which a job saves a volume, or nil.
func mountOf(t *modelv1.TaskTemplate, volume string) *modelv1.Mount {
	for _, m := range t.GetContainer().GetMounts() {
		if isData(m) && m.GetSource() == volume {
			return m
		}
	}
	return nil
}

// volumesOf returns the volumes that a job saves, in the order of its mounts.
func volumesOf(t *modelv1.TaskTemplate) (names []string) {
	for _, m := range t.GetContainer().GetMounts() {
		if isData(m) {
			names = append(names, m.GetSource())
		}
	}
	return names
}

// A setting is something that "create" can change in a job, in the words for the user.
type setting struct{ name, value string }

// unset is the value of a setting that a job lacks.
const unset = "not set"

func settingsOf(job *controlv1.ServiceView) []setting {
	spec, t := job.GetService().GetSpec(), job.GetTemplate()
	task := backupspec.TaskOf(t)
	duration := func(d time.Duration) string {
		if d == 0 {
			return unset
		}
		return d.String()
	}
	settings := []setting{
		{"repository", task.Repository},
		{"secret with the password", cmp.Or(backupspec.SecretAt(t, backupspec.PasswordFile).GetName(), unset)},
		{"login", cmp.Or(backupspec.SecretAt(t, backupspec.LoginFile).GetName(), unset)},
		{"schedule", cmp.Or(spec.GetSchedule().GetCron(), unset)},
		{"deadline of a run", duration(time.Duration(spec.GetSchedule().GetDeadline()))},
		{"replicas", fmt.Sprint(spec.GetReplicatedJob().GetCompletions())},
		{"keep", backupspec.FormatKeep(task.KeepDays)},
		{"max-pause", duration(maxPauseOf(t))},
	}
	for _, name := range volumesOf(t) {
		s := mountOf(t, name).GetVolumeSnapshot()
		words := []string{volumespec.SnapshotMethodName(s)}
		for _, word := range s.GetCommand() {
			words = append(words, shell.Quote(word))
		}
		settings = append(settings, setting{"snapshot of " + name, strings.Join(words, " ")})
		accepted := unset
		if isAccepted(t, mountOf(t, name)) {
			accepted = "yes"
		}
		settings = append(settings, setting{"accept-mismatch of " + name, accepted})
	}
	return settings
}

// differences returns a line for each setting that has changed.
func differences(before, after []setting) (lines []string) {
	for _, s := range after {
		old := unset
		if i := slices.IndexFunc(before, func(b setting) bool { return b.name == s.name }); i >= 0 {
			old = before[i].value
		}
		if old != s.value {
			lines = append(lines, fmt.Sprintf("%s: %s (was %s)", s.name, s.value, old))
		}
	}
	return lines
}
