package backup

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func commandLine(t *testing.T, command *cli.Command, line string) *cli.Context {
	t.Helper()
	set := flag.NewFlagSet("", flag.ContinueOnError)
	var err error
	for _, f := range command.Flags {
		err = errors.Join(err, f.Apply(set))
	}
	if err := errors.Join(err, set.Parse(strings.Fields(line))); err != nil {
		t.Fatal(err)
	}
	return cli.NewContext(cli.NewApp(), set, nil)
}

// expect checks that the error contains want, or without one that the result equals it.
func expect(t *testing.T, input, result string, err error, want string) {
	t.Helper()
	if err == nil && result != want || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %q, %v; want %q", input, result, err, want)
	}
}

func TestAKeyIsOneLongLineThatNoErrorQuotes(t *testing.T) {
	t.Parallel()
	key := strings.Repeat("k", 32)
	const ofOpenSSL = "798a3d3fe25a2d40784557df2e6d20a81b850951f651f601b1e898eb11e65c97"
	for text, want := range map[string]string{key: ofOpenSSL, key + "\r\n": ofOpenSSL, key[1:]: "32 to 512", key + "\n" + key: "one line"} {
		r := repository{name: "db", api: conn.New(iostreams.Streams{In: strings.NewReader(text)}.WithDefaults(), nil)}
		password, err := r.readFlags(commandLine(t, create(nil), "--repository s3:host/bucket/ --key-file - db"))
		expect(t, text, string(password.Reveal()), err, want)
		if r.location != "s3:host/bucket/db" || strings.Contains(fmt.Sprint(err), "kkk") {
			t.Errorf("location %s, error %v", r.location, err)
		}
	}
}

func TestALoginFileIsCheckedAsItsTaskWouldCheckIt(t *testing.T) {
	t.Parallel()
	const valid = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=key"
	for _, tt := range []struct{ location, flags, text, want string }{
		{"s3:host/db", "--login-file -", valid, valid},
		{"s3:host/db", "--login-file -", "AWS_ACCESS_KEY_ID=id", "s3 needs AWS_SECRET_ACCESS_KEY"},
		{"s3:host/db", "--login-file -", "PATH=/tmp", "line 1"},
		{"rest:https://host/db", "--login-file -", "# empty", "at least one line"},
		{"s3:host/db", "--login-file - --login s3", valid, "cannot be used with"},
		{"s3:host/db", "--login-file - --key-file -", valid, "both read standard input"},
		{"s3:host/db", "--login-file=", valid, "want a FILE"},
	} {
		r := repository{location: tt.location, api: conn.New(iostreams.Streams{In: strings.NewReader(tt.text)}.WithDefaults(), nil)}
		login, err := r.readLogin(commandLine(t, create(nil), tt.flags+" db"))
		expect(t, tt.flags+" "+tt.text, string(login.Reveal()), err, tt.want)
	}
}

func TestAnEmptyValueNeverMeansARealRestoreOfTheLatestBackup(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{"--as= db": "--as", "--backup= db": "empty", "--as drill db files": "one volume", "db db": "twice", "--as drill db": "ok"} {
		expect(t, line, "ok", checkRestoreFlags(commandLine(t, RestoreCommand(nil), line)), want)
	}
}

func TestTheLatestBackupIsTheLastOneWithAllVolumes(t *testing.T) {
	t.Parallel()
	backups := []backupspec.Backup{{ID: "a1", Volumes: []string{"db", "files"}}, {ID: "a2", Volumes: []string{"db"}}}
	for _, tt := range [][3]string{
		{"db", "", "a2"}, {"db files", "", "a1"}, {"db", "a1", "a1"}, {"db", "a", "2 backups"}, {"files", "a2", "not found"}, {"cache", "", "no backup"},
	} {
		r := restore{volumes: strings.Fields(tt[0])}
		b, err := r.choose(backups, tt[1])
		expect(t, fmt.Sprint(tt[:2]), b.ID, err, tt[2])
	}
}

func TestARestoreListsTheLatestBackupsOfDifferentData(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	r := restore{
		repository: &repository{api: conn.New(iostreams.Streams{Err: &out}.WithDefaults(), nil)},
		volumes:    []string{"db"}, inUse: backupspec.InUse{Data: backupspec.Data{"db": "p"}},
	}
	backups := []backupspec.Backup{{ID: "a", Volumes: r.volumes, Data: backupspec.Data{"db": "p"}}, {ID: "b", Volumes: r.volumes, Data: backupspec.Data{"db": "d"}}}
	_, err := r.choose(backups, "")
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if !errdefs.IsFailedPrecondition(err) || !slices.EqualFunc(lines, []string{"of data d, which is not in use.", "of the data in use."}, strings.HasSuffix) {
		t.Errorf("got %v after %q, want a refusal after a line for each backup", err, lines)
	}
	if b, err := r.choose(backups, "b"); err != nil || b.ID != "b" {
		t.Errorf("got %v, %v; want the backup that the operator has named", b, err)
	}
}

func TestAListingTellsWhichBackupsHaveTheDataInUse(t *testing.T) {
	t.Parallel()
	inUse := backupspec.InUse{Data: backupspec.Data{"db": "p"}, Origins: map[string]string{"db": "a"}, IsSaved: true}
	for want, b := range map[string]backupspec.Backup{
		"restored": {ID: "a", Data: backupspec.Data{"db": "o"}}, "no": {ID: "b", Data: backupspec.Data{"db": "o"}},
		"yes": {ID: "c", Data: backupspec.Data{"db": "p"}}, "": {ID: "d"},
	} {
		if got := inUseText(b, inUse); got != want || inUseText(b, backupspec.InUse{}) != "" {
			t.Errorf("%+v: got %q, want %q, and nothing in a swarm without the volume", b, got, want)
		}
	}
}

func TestOnlyARepeatedRestoreGetsTheSameDownload(t *testing.T) {
	t.Parallel()
	first := restore{
		repository: &repository{name: "db", location: "s3:host/db"}, volumes: []string{"db"},
		node: &modelv1.Node{Id: id.New().Bytes()}, backup: backupspec.Backup{ID: strings.Repeat("a", 64)},
	}
	for name, tt := range map[string]struct {
		change                      func(*restore)
		hasSameJob, hasSameDownload bool
	}{
		"the same":     {func(*restore) {}, true, true},
		"newer backup": {func(r *restore) { r.backup.ID = strings.Repeat("b", 64) }, true, false},
		"other node":   {func(r *restore) { r.node = &modelv1.Node{Id: id.New().Bytes()} }, true, false},
		"more volumes": {func(r *restore) { r.volumes = []string{"db", "wal"} }, false, false},
		"a drill":      {func(r *restore) { r.as = "drill" }, false, false},
	} {
		r := first
		tt.change(&r)
		download := r.downloadName("db")
		if (r.jobName() == first.jobName()) != tt.hasSameJob || (download == first.downloadName("db")) != tt.hasSameDownload || !backupspec.IsDownload(download) {
			t.Errorf("%s: got job %s and download %s, want %+v", name, r.jobName(), download, tt)
		}
	}
}

func TestARestoreNamesALaterBackupOfTheSameData(t *testing.T) {
	t.Parallel()
	both := []string{"db", "wal"}
	chosen := backupspec.Backup{ID: "a", Volumes: both, Data: backupspec.Data{"db": "p", "wal": "w"}}
	r := restore{repository: &repository{api: conn.New(iostreams.Streams{}.WithDefaults(), nil)}, volumes: both[:1], backup: chosen}
	for name, tt := range map[string]struct {
		later backupspec.Backup
		warns bool
	}{
		"the same data":  {backupspec.Backup{Volumes: both[:1], Data: backupspec.Data{"db": "p"}}, true},
		"no tag":         {backupspec.Backup{Volumes: both}, true},
		"a drill":        {backupspec.Backup{Volumes: both, Data: backupspec.Data{"db": "d", "wal": "e"}}, false},
		"another volume": {backupspec.Backup{Volumes: both[1:], Data: backupspec.Data{"wal": "w"}}, false},
	} {
		if got := r.passedOver([]backupspec.Backup{chosen, tt.later}); (len(got) > 0) != tt.warns {
			t.Errorf("%s: got %q, want a warning: %t", name, got, tt.warns)
		}
	}
}

func TestEachJobKeepsTheMountForTemporaryFiles(t *testing.T) {
	t.Parallel()
	r := repository{access: templateLike(nil)}
	r.access.Container.Mounts = []*modelv1.Mount{volumeMount("db", "db"), {Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: backupspec.TempDir}}
	got := r.template(backupspec.Task{}, nil, []*modelv1.Mount{volumeMount("new", "db")})
	if len(got.GetContainer().GetMounts()) != 2 || fmt.Sprint(sourcesOf(got)) != "map[db:new]" {
		t.Errorf("got %v, want the tmpfs and only the new volume", got)
	}
}

func TestThePasswordGoesOnlyToNodesOfTheJobAndToTheTargetOfARestore(t *testing.T) {
	t.Parallel()
	const ofJob = "node.labels.backup==yes"
	node := &modelv1.Node{Id: id.New().Bytes()}
	r := restore{repository: &repository{access: storedJob(t, byNone).GetTemplate()}, volumes: []string{"db"}, node: node}
	for name, tt := range map[string]struct {
		got  *modelv1.TaskTemplate
		want []string
	}{
		"the node of the volume": {r.template(backupspec.Task{}, r.withinJob(node.GetId()), nil), []string{ofJob, onNode(node.GetId())}},
		"a lost volume":          {r.template(backupspec.Task{}, r.withinJob(nil), nil), []string{ofJob}},
		"a restore":              {r.downloadTemplate(), []string{onNode(node.GetId())}},
	} {
		if got := tt.got.GetPlacement().GetConstraints(); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got the constraints %q, want %q", name, got, tt.want)
		}
	}
}

func TestAListingUsesTheNodeOfItsVolumeWhileThatCanRunIt(t *testing.T) {
	t.Parallel()
	const ready, down = modelv1.NodeState_NODE_STATE_READY, modelv1.NodeState_NODE_STATE_DOWN
	const active, drained = modelv1.Availability_AVAILABILITY_ACTIVE, modelv1.Availability_AVAILABILITY_DRAIN
	for _, tt := range []struct {
		state            modelv1.NodeState
		availability     modelv1.Availability
		fault            string
		isPinned, isUsed bool
	}{
		{ready, active, "", true, true},
		{down, active, "", true, false},
		{ready, drained, "", true, false},
		{ready, active, "the node does not answer", true, false},
		{ready, active, "", false, false},
	} {
		n := &modelv1.Node{Id: id.New().Bytes(), Spec: &modelv1.NodeSpec{Availability: tt.availability}, Status: &modelv1.NodeStatus{State: tt.state}}
		got := availableNodeOf(&controlv1.VolumeView{Node: n.GetId(), Pinned: tt.isPinned, Fault: tt.fault}, []*controlv1.NodeView{{Node: n}})
		if (got != nil) != tt.isUsed {
			t.Errorf("%+v: got the node %x", tt, got)
		}
	}
}

func TestOtherFilesReplaceAVolumeOnlyOnRequest(t *testing.T) {
	t.Parallel()
	const mismatch = "not seem to be those of volume uploads"
	for name, tt := range map[string]struct {
		volume, as          string
		accepted, isRefused bool
		warning             string
	}{
		"the wrong volume": {volume: "uploads", isRefused: true},
		"the right volume": {volume: "db"},
		"a new name":       {volume: "uploads", as: "drill", warning: mismatch},
		"accepted":         {volume: "uploads", accepted: true, warning: mismatch},
	} {
		var out strings.Builder
		r := restore{
			repository: &repository{api: conn.New(iostreams.Streams{Err: &out}.WithDefaults(), nil)}, volumes: []string{tt.volume}, as: tt.as,
			backup: backupspec.Backup{Volumes: []string{"db", "uploads"}, Mismatched: []string{"uploads"}},
		}
		err := r.checkContent(tt.accepted)
		if (err != nil) != tt.isRefused || !strings.Contains(out.String(), tt.warning) || (out.Len() == 0) != (tt.warning == "") {
			t.Errorf("%s: got %q, %v; want the warning %q, refused: %v", name, &out, err, tt.warning, tt.isRefused)
		}
	}
}

func TestAListingNamesTheSwarmsOnlyIfThereAreSeveral(t *testing.T) {
	t.Parallel()
	backups := []backupspec.Backup{
		{ID: "old"}, {ID: "before", History: "first", Data: backupspec.Data{"db": "p"}}, {ID: "forced", History: "second", Data: backupspec.Data{"db": "p"}},
	}
	if got := swarmsOf(backups); len(got) > 0 {
		t.Errorf("got %v, want no names for one swarm", got)
	}
	backups = append(backups, backupspec.Backup{ID: "drill", History: "third", Data: backupspec.Data{"db": "d"}})
	if got, want := swarmsOf(backups), (map[string]string{"old": "second", "before": "second", "forced": "second", "drill": "third"}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
