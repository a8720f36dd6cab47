package cli_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/backup/s3/s3test"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const bucketRecipient = "age10485grkaaph0kq8e88jk6jypr07amq3czxdrsgh5hmdpfy3dzghq3z778p"

func TestFlagsForABucketThatWouldUploadNothingAreRefused(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--backup-repository s3:host --backup-login s3":        "want s3:HOST/BUCKET",
		"--backup-repository s3:host/swarm":                    "add --backup-login-file",
		"--backup-login s3":                                    "add --backup-repository",
		"--backup-repository s3:host/swarm --backup-login s3":  "add --backup-every",
		"--backup-repository off --backup-login s3":            "cannot be used with",
		"--backup-repository s3:a:pw@host/b --backup-login s3": "put the credentials into the login",
		"--backup-login s3 --backup-login-file f":              "cannot be used with",
		"--backup-every off --backup-login-file f":             "cannot be used with",
		"--backup-login-file=":                                 "want a FILE",
		"--backup-login-file -":                                "want both AWS_ACCESS_KEY_ID",
	} {
		check(t, clitest.Run(t, clitest.ThreeManagers(), strings.Fields("swarm update "+flags)...), 2, "", want)
	}
}

func TestAnUpdateThatNamesABucketReportsTheResultOfTheUpload(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		status *modelv1.BackupStatus
		code   int
		want   string
	}{
		{&modelv1.BackupStatus{ScheduledAt: 2, SavedAt: 3, SavedBy: "dev02"}, 0, "dev02 has uploaded a backup to s3:host/swarm"},
		{&modelv1.BackupStatus{ScheduledAt: 2, SavedAt: 3, Failures: 1, Failure: "dev01: upload: 403"}, 1, "the backup has failed: dev01: upload: 403"},
		{&modelv1.BackupStatus{ScheduledAt: 2, SavedAt: 1, SavedBy: "dev02"}, 1, "gave up after 3s waiting for a manager to upload a backup"},
	} {
		s := clitest.ThreeManagers()
		s.Cluster.Cluster.Backups = tt.status
		s.Cluster.Cluster.Spec.Backup = &modelv1.BackupSchedule{Every: int64(time.Hour), Recipients: []string{bucketRecipient}, Repository: "s3:host/swarm", Login: "s3", UploadsPaused: true}
		check(t, clitest.Run(t, s, "swarm", "update", "--timeout", "3s", "--backup-login", "s3"), tt.code, "Swarm updated.", tt.want)
		if s.Cluster.GetCluster().GetSpec().GetBackup().GetUploadsPaused() {
			t.Error("the uploads are still paused")
		}
		check(t, clitest.Run(t, s, "info"), 0, "  Repository: s3:host/swarm\n  Login: s3\n")
	}
}

func TestALoginFileReplacesTheCredentialsOnlyAfterAnUpload(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Upload = func(login string) string {
		if !strings.Contains(login, "good") {
			return "dev01: upload: 403"
		}
		return ""
	}
	const prefix = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY="
	for _, step := range []struct {
		key, flags string
		isDenied   bool
		code       int
		says, kept string
	}{
		{key: "good", isDenied: true, code: 1, says: "only admins"},
		{key: "typo", code: 1, says: "the settings are stored, but", kept: "typo"},
		{key: "good", flags: "--address-add 192.0.2.10", says: "has uploaded", kept: "good"},
		{key: "good", says: "has uploaded", kept: "good"},
		{key: "good2", isDenied: true, code: 1, says: "only admins", kept: "good"},
		{key: "typo", flags: "--backup-every 2h", code: 1, says: "keeps its previous credentials", kept: "good"},
		{key: "good2", says: "has uploaded", kept: "good2"},
	} {
		if step.isDenied {
			s.Fail = map[string][]error{"UpdateCluster": {rpc.Errorf(errdefs.ErrFailedPrecondition, "only admins")}}
		}
		line := "swarm update --backup-every 1h --backup-recipient " + bucketRecipient + " --backup-repository s3:host/swarm --backup-login-file - " + step.flags
		files := slices.Clone(s.Files)
		r := clitest.RunIn(t, t.Context(), s, iostreams.Streams{In: strings.NewReader(prefix + step.key)}, strings.Fields(line)...)
		var secrets string
		for _, f := range s.Files {
			secrets += f.GetSpec().GetName() + " " + strings.TrimPrefix(string(f.GetData()), prefix)
		}
		b := s.Cluster.GetCluster().GetSpec().GetBackup()
		if r.Code != step.code || !strings.Contains(r.Err, step.says) || secrets != strings.TrimSpace(b.GetLogin()+" "+step.kept) {
			t.Fatalf("%+v: got %+v, the secrets %q and the schedule %v", step, r, secrets, b)
		}
		if step.kept != "" && (b.GetLogin() != backupspec.SwarmLogin || b.GetEvery() != int64(time.Hour)) {
			t.Fatalf("%+v: the schedule is %v", step, b)
		}
		if len(files) > 0 && string(files[0].GetData()) == prefix+step.kept && files[0] != s.Files[0] {
			t.Fatalf("%+v: the secret was created again", step)
		}
	}
}

func TestOtherSettingsDoNotResumeTheUploadsOfARestoredSwarm(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Cluster.Cluster.Spec.Backup = &modelv1.BackupSchedule{Every: int64(time.Hour), Recipients: []string{bucketRecipient}, Repository: "s3:host/swarm", Login: "s3", UploadsPaused: true}
	s.Upload = func(string) string { return "a restored swarm does not upload" }
	check(t, clitest.Run(t, s, "swarm", "update", "--backup-every", "2h"), 1, "Swarm updated.", "does not upload")
	check(t, clitest.Run(t, s, "swarm", "update", "--backup-recipient", bucketRecipient), 1, "Swarm updated.", "does not upload")
	check(t, clitest.Run(t, s, "swarm", "update", "--autolock=false"), 0, "Swarm updated.")
	if !s.Cluster.GetCluster().GetSpec().GetBackup().GetUploadsPaused() {
		t.Error("the uploads are resumed")
	}
}

func TestADownloadGetsTheNewestBackupOfOneSwarm(t *testing.T) {
	t.Parallel()
	const older, newest, foreign = "skep-aaaa-20270101T100000Z.backup", "skep-aaaa-20270102T090000Z.backup", "skep-bbbb-20260101T100000Z.backup"
	bucket, dir := s3test.Start(t), t.TempDir()
	login, file := filepath.Join(dir, "s3.env"), filepath.Join(dir, "swarm.backup")
	if err := os.WriteFile(login, []byte(s3test.Login), 0o600); err != nil {
		t.Fatal(err)
	}
	run := func(command string, args ...string) clitest.Result {
		return clitest.Run(t, nil, append([]string{"swarm", "backup", command, "--repository", bucket.Location, "--login-file", login}, args...)...)
	}
	check(t, run("download", file), 1, "", "has no backup of a swarm")
	for _, name := range []string{older, newest, newest + ".part", "skep-notes", "z"} {
		bucket.Put(name, []byte(name))
	}
	check(t, run("download", "--name", foreign, file), 1, "", "404 NoSuchKey")
	if left, _ := os.ReadDir(dir); len(left) != 1 {
		t.Errorf("failed downloads have left %v", left)
	}
	check(t, run("download", file), 0, "", newest, "2027-01-02T09:00:00Z and last written to the bucket at ")
	if got, err := os.ReadFile(file); string(got) != newest {
		t.Errorf("the file has %q, %v; want %s", got, err, newest)
	}
	check(t, run("download", file), 2, "", "already exists")

	bucket.Put(foreign, []byte(foreign))
	check(t, run("download", "-"), 1, "", "backups of 2 swarms", newest+", "+foreign, "--name")
	check(t, run("download", "--name", older, "-"), 0, older, older)
	check(t, run("download", "--name", "../other", "-"), 2, "", "want skep-SWARM-TIME.backup")
	if r := run("ls"); r.Code != 0 || r.Out != foreign+"\n"+older+"\n"+newest+"\n" {
		t.Errorf("ls: exit %d and %q, want the three backups, the oldest first", r.Code, r.Out)
	}
}
