package backup

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const location = "s3:host/db"

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// storedJob returns the job db-backup with settings of an operator, and with mounts in the text format.
func storedJob(t *testing.T, mounts string) *controlv1.ServiceView {
	t.Helper()
	job := &controlv1.ServiceView{}
	err := prototext.Unmarshal([]byte(`
		service {spec {name: "db-backup" replicated_job {completions: 1} schedule {cron: "@hourly" deadline: 3600000000000 timezone: "UTC"}}}
		template {
			placement {constraints: "node.labels.backup==yes"} log_driver {name: "journald"}
			secrets {name: "db-backup-key-2d711642" target: "/run/secrets/password" uid: 7} secrets {name: "s3" target: "/run/secrets/login" uid: 7}
			container {image: "`+backupspec.Image+`" args: ["save", "--repository=`+location+`", "--keep=90d"] mounts {target: "/tmp"} `+mounts+`}
		}`), job)
	if err != nil {
		t.Fatal(err)
	}
	return job
}

func mount(volume, snapshot string) string {
	return fmt.Sprintf(`mounts {source: %q target: "/data/%[1]s" volume_snapshot {%s}} `, volume, snapshot)
}

var (
	byCommand = mount("db", `method: METHOD_COMMAND command: "dump"`)
	byFreeze  = mount("db", `method: METHOD_FREEZE max_pause: 20000000000`)
	byNone    = mount("db", `method: METHOD_NONE`)
)

// changed returns a job after a command line.
func changed(t *testing.T, job *controlv1.ServiceView, line string) (*controlv1.ServiceView, error) {
	t.Helper()
	c := commandLine(t, create(nil), line)
	r := repository{name: "db", location: location, jobs: []*controlv1.ServiceView{job}, api: conn.New(iostreams.Streams{}.WithDefaults(), nil)}
	if c.IsSet("repository") {
		r.location = c.String("repository") + "/db"
		r.setAccess(c, "db-backup-key-2d711642")
	}
	p, err := parsePolicy(c)
	if err != nil {
		return nil, err
	}
	return r.planJob(p)
}

func TestARepeatedCreateChangesOnlyWhatItsFlagsName(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ mounts, line, want string }{
		{byCommand, "db", ""},
		{byCommand, "db uploads", "max-pause: 5s (was not set); snapshot of uploads: freeze (was not set)"},
		{byNone, "uploads", "max-pause: 5s (was not set); snapshot of uploads: freeze (was not set)"},
		{byFreeze, "uploads", "snapshot of uploads: freeze (was not set)"},
		{byFreeze, "--snapshot none uploads", "snapshot of uploads: none (was not set)"},
		{byFreeze, "--command dump sql", "snapshot of sql: command /bin/sh -c dump (was not set)"},
		{byFreeze, "--snapshot freeze db", ""},
		{byCommand, "--accept-mismatch db", "accept-mismatch of db: yes (was not set)"},
		{byCommand, "--accept-mismatch db uploads", "volume uploads has another method"},
		{byFreeze, "--max-pause 30s uploads", "max-pause: 30s (was 20s); snapshot of uploads: freeze (was not set)"},
		{byCommand + mount("uploads", `method: METHOD_COMMAND command: "dump"`), "--snapshot freeze uploads", "max-pause: 5s (was not set); snapshot of uploads: freeze (was command dump)"},
		{byCommand + mount("uploads", `method: METHOD_FREEZE`), "--max-pause 9s db uploads", "max-pause: 9s (was 5s)"},
		{byNone, "--keep 7d --schedule @daily db", "schedule: @daily (was @hourly); deadline of a run: 24h0m0s (was 1h0m0s); keep: 7d (was 90d)"},
		{byNone, "--schedule @yearly db", "schedule: @yearly (was @hourly); deadline of a run: 168h0m0s (was 1h0m0s)"},
		{byNone, "--repository s3:host db", ""},
		{byNone, "--repository s3:host --login new db", "login: new (was s3)"},
		{byNone, "--repository s3:other db", "repository: s3:other/db (was s3:host/db); login: not set (was s3)"},

		{byCommand, "--max-pause 10s db", "no volume of the job has that method"},
		{byNone, "--command dump db other", "one volume"},
		{byNone, "--snapshot command db", "needs --command"},
		{byNone, "--snapshot lvm db", "want freeze, command or none"},
		{byNone, "--snapshot none --max-pause 1s db", "applies only"},
		{byNone, "--max-pause 31s db", "at most 30s"},
		{byNone, "--keep 7 db", "want 2d"},
		{byNone, "--schedule often db", "--schedule"},
		{byNone, "--schedule= db", "--schedule"},
		{byNone, "a b c d e f g h i j k l m n o p", "at most 16"},
	} {
		before := storedJob(t, tt.mounts)
		after, err := changed(t, before, tt.line)
		if err != nil && tt.want == "" {
			t.Errorf("%s: %v", tt.line, err)
		}
		expect(t, tt.line, strings.Join(differences(settingsOf(before), settingsOf(after)), "; "), err, tt.want)
		if tt.want == "" && !proto.Equal(before, after) {
			t.Errorf("%s: got %v, want the same job as before: %v", tt.line, after, before)
		}
	}
}

func TestAnAcceptedMismatchEndsWithItsCommand(t *testing.T) {
	t.Parallel()
	job, err := changed(t, storedJob(t, byNone), "--command dump --accept-mismatch db")
	if err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"db": "[db]", "--command dump db": "[db]", "--command other sql": "[db]", "--command other --accept-mismatch db": "[db]",
		"--command other --accept-mismatch sql": "[db sql]",
		"--command other db":                    "[]", "--snapshot freeze db": "[]", "--accept-mismatch=false db": "[]",
	} {
		after, err := changed(t, job, line)
		expect(t, line, fmt.Sprint(backupspec.OptionsOf(after.GetTemplate()).Accepted), err, want)
	}
}

func TestANewScheduleKeepsTheDeadlineOfAnOperator(t *testing.T) {
	t.Parallel()
	job := storedJob(t, byNone)
	job.Service.Spec.Schedule.Deadline = int64(3 * time.Hour)
	after, err := changed(t, job, "--schedule @daily db")
	if job.Service.Spec.Schedule.Cron = "@daily"; err != nil || !proto.Equal(job, after) {
		t.Errorf("got %v, %v; want %v", after, err, job)
	}
}

func TestAJobWithoutReplicasGetsOne(t *testing.T) {
	t.Parallel()
	job := storedJob(t, byNone)
	job.GetService().GetSpec().GetReplicatedJob().Completions = 0
	after, err := changed(t, job, "db")
	expect(t, "db", fmt.Sprint(differences(settingsOf(job), settingsOf(after))), err, "[replicas: 1 (was 0)]")
}

func TestAnyVolumeOfTheCommandFindsItsJob(t *testing.T) {
	t.Parallel()
	r := repository{name: "assets", jobs: []*controlv1.ServiceView{storedJob(t, byNone)}}
	if err := r.useJobOf([]string{"assets", "db"}, ""); err != nil || r.scheduledJob() == nil {
		t.Errorf("got the repository %s, %v; want db", r.name, err)
	}
}

// dailyBackups returns one backup of db for each of the last days before noon. Each records keep.
func dailyBackups(days int, keep string) (backups []backupspec.Backup) {
	for age := days; age > 0; age-- {
		backups = append(backups, backupspec.Backup{ID: fmt.Sprint(age), Time: noon.AddDate(0, 0, -age), Volumes: []string{"db"}, Keep: keep})
	}
	return backups
}

func TestNoDefaultShortensTheRetentionOfARepository(t *testing.T) {
	t.Parallel()
	moved := func(days int) backupspec.Task { return backupspec.Task{Repository: "s3:other/db", KeepDays: days} }
	for name, tt := range map[string]struct {
		flag    *int
		old     backupspec.Task
		backups []backupspec.Backup
		want    string
		hasNote bool
	}{
		"an empty repository":       {want: "30d"},
		"a record":                  {backups: dailyBackups(2, "365d"), want: "365d", hasNote: true},
		"a record of all":           {backups: dailyBackups(2, "all"), want: "all", hasNote: true},
		"no record":                 {backups: dailyBackups(2, ""), want: "all", hasNote: true},
		"only an outdated record":   {backups: append(dailyBackups(2, "7d"), backupspec.Backup{ID: "0"}), want: "all", hasNote: true},
		"the flag":                  {flag: new(7), backups: dailyBackups(2, "365d"), want: "7d"},
		"an existing job":           {old: backupspec.Task{Repository: location, KeepDays: 7}, backups: dailyBackups(2, ""), want: "7d"},
		"moved to an empty one":     {old: moved(7), want: "7d"},
		"moved to a longer record":  {old: moved(7), backups: dailyBackups(2, "365d"), want: "365d", hasNote: true},
		"moved to a shorter record": {old: moved(90), backups: dailyBackups(2, "7d"), want: "90d"},
		"moved with all":            {old: moved(0), backups: dailyBackups(2, "7d"), want: "all"},
		"moved to no record":        {old: moved(7), backups: dailyBackups(2, ""), want: "all", hasNote: true},
	} {
		var job *modelv1.TaskTemplate
		if tt.old.Action = backupspec.Save; tt.old.Repository != "" {
			job = templateLike(nil)
			job.Container.Args = tt.old.Args()
		}
		if got := chooseRetention(tt.flag, job, location, backupspec.Previous(tt.backups, backupspec.Backup{})); backupspec.FormatKeep(got.days) != tt.want || (got.note != "") != tt.hasNote {
			t.Errorf("%s: got %+v, want %s, with a note: %v", name, got, tt.want, tt.hasNote)
		}
	}
}

func TestOnlyTheFlagLetsAnOutdatedJobDeleteMore(t *testing.T) {
	t.Parallel()
	backups := dailyBackups(100, "365d")
	backups[99].KeepRevision = 4
	for _, tt := range []struct {
		line     string
		revision uint32 // of the job, which has --keep 90d
		want     int
		says     string
	}{
		{"db", 3, 365, "takes --keep 365d"},
		{"db", 5, 90, ""},
		{"--keep 90d db", 3, 90, "deletes 10 of 100"},
	} {
		var out strings.Builder
		s, old := iostreams.Streams{Err: &out, Now: func() time.Time { return noon }}, storedJob(t, byNone)
		old.Template.Container.Env = backupspec.Options{KeepRevision: tt.revision}.Apply([]string{"TZ=UTC"})
		r := repository{name: "db", location: location, jobs: []*controlv1.ServiceView{old}, api: conn.New(s.WithDefaults(), nil)}
		c := commandLine(t, create(nil), tt.line)
		p, _ := parsePolicy(c)
		p, note := r.withRetention(p, backupspec.Previous(backups, backupspec.Backup{}))
		planned, _ := r.planJob(p)
		job := planned.GetTemplate()
		if days, applied := backupspec.TaskOf(job).KeepDays, appliedDays(job, backupspec.Previous(backups, backupspec.Backup{})); days != tt.want || applied != tt.want || job.GetContainer().GetEnv()[0] != "TZ=UTC" {
			t.Errorf("%+v: got a job that applies %d days: %v", tt, applied, job)
		}
		err := r.confirmRun(t.Context(), c, job, backupspec.Backup{}, backupspec.Result{Version: backupspec.ResultVersion, Backups: backups}, note)
		if err != nil || !strings.Contains(out.String(), tt.says) || tt.says == "" && out.Len() > 0 {
			t.Errorf("%+v: got %q, %v", tt, &out, err)
		}
	}
}

type terminal struct{ iostreams.Console }

func TestAShorterKeepCountsItsDeletionsAndAsksOnlyOnATerminal(t *testing.T) {
	t.Parallel()
	const counts = "ctl: With --keep 30d, this run deletes 70 of 100 backups of db, the oldest of 2025-11-21.\n"
	const asks = counts + "ctl: Delete these backups? [y/N]\n"
	for _, tt := range []struct {
		line      string
		console   iostreams.Console
		answer    string
		want      string
		isRefused bool
	}{
		{line: "--keep 30d db", want: counts},
		{line: "--keep 30d db", console: terminal{}, answer: "n\n", want: asks, isRefused: true},
		{line: "--keep 30d db", console: terminal{}, answer: "y\n", want: asks},
		{line: "--keep 30d --force db", console: terminal{}, want: counts},
		{line: "--keep 90d db", console: terminal{}},
		{line: "--keep all db", console: terminal{}},
		{line: "db", console: terminal{}},
	} {
		var out strings.Builder
		s := iostreams.Streams{In: strings.NewReader(tt.answer), Err: &out, Console: tt.console, Now: func() time.Time { return noon }}
		r := repository{name: "db", location: location, jobs: []*controlv1.ServiceView{storedJob(t, byNone)}, api: conn.New(s.WithDefaults(), nil)}
		job, _ := changed(t, r.scheduledJob(), tt.line)
		found := backupspec.Result{Version: backupspec.ResultVersion, Backups: dailyBackups(100, "90d")}
		err := r.confirmRun(t.Context(), commandLine(t, create(nil), tt.line), job.GetTemplate(), backupspec.Backup{}, found, "")
		if out.String() != tt.want || (err != nil) != tt.isRefused {
			t.Errorf("%s with the answer %q: got %q, %v; want %q, refused: %v", tt.line, tt.answer, &out, err, tt.want, tt.isRefused)
		}
	}
}

// An empty volume that joins a job in a new swarm would become the latest backup of its lost data.
func TestAJoiningVolumeWithEarlierBackupsWarnsAndAsksOnATerminal(t *testing.T) {
	t.Parallel()
	const warning = "earlier backups of uploads; if that data is lost, get it back with: ctl volume restore --name db --backup 3 uploads"
	for _, tt := range []struct {
		line             string
		console          iostreams.Console
		warns, isRefused bool
	}{
		{line: "db uploads", console: terminal{}, warns: true, isRefused: true},
		{line: "db uploads", warns: true},
		{line: "db assets", console: terminal{}},
	} {
		var out strings.Builder
		s := iostreams.Streams{In: strings.NewReader("n\n"), Err: &out, Console: tt.console, Now: func() time.Time { return noon }}
		r := repository{name: "db", location: location, jobs: []*controlv1.ServiceView{storedJob(t, byNone)}, api: conn.New(s.WithDefaults(), nil)}
		job, _ := changed(t, r.scheduledJob(), tt.line)
		found := backupspec.Result{Version: backupspec.ResultVersion, Backups: dailyBackups(3, "90d")}
		found.Backups[0].Volumes = []string{"db", "uploads"}
		err := r.confirmRun(t.Context(), commandLine(t, create(nil), tt.line), job.GetTemplate(), backupspec.Backup{}, found, "")
		if strings.Contains(out.String(), warning) != tt.warns || (err != nil) != tt.isRefused {
			t.Errorf("%s: got %q, %v; want a warning: %v, refused: %v", tt.line, &out, err, tt.warns, tt.isRefused)
		}
	}
}

func TestAFailedComparisonDoesNotBlockARecovery(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		as                  string
		accepted, isRefused bool
	}{{isRefused: true}, {accepted: true}, {as: "drill"}} {
		var out strings.Builder
		r := restore{repository: &repository{api: conn.New(iostreams.Streams{Err: &out}.WithDefaults(), nil)}, as: tt.as}
		err := r.comparisonFailed(io.ErrUnexpectedEOF, tt.accepted)
		if warns := strings.Contains(out.String(), "compare the volumes"); (err != nil) != tt.isRefused || warns == tt.isRefused {
			t.Errorf("%+v: got %q, %v; want either a refusal or a warning", tt, &out, err)
		}
	}
}
