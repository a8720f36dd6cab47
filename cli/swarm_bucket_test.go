package cli_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/backup/s3/s3test"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/id"
)

const bucketRecipient = "age10485grkaaph0kq8e88jk6jypr07amq3czxdrsgh5hmdpfy3dzghq3z778p"

func TestFlagsForABucketThatWouldUploadNothingAreRefused(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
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
			s.Want("swarm update "+flags, 2, want)
		}
	})
}

const bucketLogin = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY="

// pauseUploads gives the swarm the schedule that it has after a restore.
func pauseUploads(s *clitest.Swarm) {
	s.Ctl("secret create s3 - <" + bucketLogin + "good")
	editCluster(s, func(c *modelv1.Cluster) {
		c.Spec.Backup = &modelv1.BackupSchedule{Every: int64(time.Hour), Recipients: []string{bucketRecipient}, Repository: "s3:host/swarm", Login: "s3", UploadsPaused: true}
	})
}

func storedSchedule(s *clitest.Swarm) *modelv1.BackupSchedule {
	return s.Snapshot().Cluster().GetSpec().GetBackup()
}

func TestAnUpdateThatNamesABucketReportsTheResultOfTheUpload(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		takes time.Duration
		err   error
		code  int
		want  string
	}{
		{0, nil, 0, "dev01 has uploaded a backup to s3:host/swarm"},
		{0, errors.New("upload: 403"), 1, "the backup has failed: dev01: upload: 403"},
		{time.Minute, nil, 1, "gave up after 3s waiting for a manager to upload a backup"},
	} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			pauseUploads(s)
			s.SaveBackups(func(ctx context.Context) error { wait.Sleep(ctx, tt.takes); return tt.err })
			r := s.RunLine("swarm update --timeout 3s --backup-login s3")
			if check(s.T, r, tt.code, "Swarm updated.", tt.want); storedSchedule(s).GetUploadsPaused() {
				s.Error("the uploads are still paused")
			}
			shows(s, "info", "  Repository: s3:host/swarm\n  Login: s3\n")
		})
	}
}

func TestALoginFileReplacesTheCredentialsOnlyAfterAnUpload(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.SaveBackups(func(context.Context) error {
			for f := range s.Snapshot().Files(modelv1.FileKind_FILE_KIND_SECRET) {
				if f.GetSpec().GetName() == storedSchedule(s).GetLogin() && strings.Contains(string(f.GetData()), "good") {
					return nil
				}
			}
			return errors.New("upload: 403")
		})
		for _, step := range []struct {
			key, flags string
			isDenied   bool
			code       int
			says, kept string
		}{
			{key: "good", isDenied: true, code: 1, says: "only admins"},
			{key: "typo", code: 1, says: "the settings are stored, but", kept: "typo"},
			{key: "good", flags: "--address-add address=192.0.2.10,announce=false", says: "has uploaded", kept: "good"},
			{key: "good", says: "has uploaded", kept: "good"},
			{key: "good2", isDenied: true, code: 1, says: "only admins", kept: "good"},
			{key: "typo", flags: "--backup-every 2h", code: 1, says: "keeps its previous credentials", kept: "good"},
			{key: "good2", says: "has uploaded", kept: "good2"},
		} {
			time.Sleep(time.Millisecond) // an update must be later than the previous backup
			if step.isDenied {
				s.Fail("UpdateCluster", rpc.Errorf(errdefs.ErrFailedPrecondition, "only admins"))
			}
			line := "swarm update --backup-every 1h --backup-recipient " + bucketRecipient + " --backup-repository s3:host/swarm --backup-login-file - " + step.flags
			files := slices.Collect(s.Snapshot().Files(modelv1.FileKind_FILE_KIND_SECRET))
			r := s.RunLine(line + " <" + bucketLogin + step.key)
			var secrets string
			for f := range s.Snapshot().Files(modelv1.FileKind_FILE_KIND_SECRET) {
				secrets += f.GetSpec().GetName() + " " + strings.TrimPrefix(string(f.GetData()), bucketLogin)
			}
			b := storedSchedule(s)
			if r.Code != step.code || !strings.Contains(r.Err, step.says) || secrets != strings.TrimSpace(b.GetLogin()+" "+step.kept) {
				s.Fatalf("%+v: got %+v, the secrets %q and the schedule %v", step, r, secrets, b)
			}
			if step.kept != "" && (b.GetLogin() != backupspec.SwarmLogin || b.GetEvery() != int64(time.Hour)) {
				s.Fatalf("%+v: the schedule is %v", step, b)
			}
			if len(files) > 0 && string(files[0].GetData()) == bucketLogin+step.kept && s.Snapshot().File(id.Of(files[0].GetId())) == nil {
				s.Fatalf("%+v: the secret was created again", step)
			}
		}
	})
}

func TestOtherSettingsDoNotResumeTheUploadsOfARestoredSwarm(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		pauseUploads(s)
		s.SaveBackups(func(context.Context) error { return errors.New("a restored swarm does not upload") })
		check(s.T, s.RunLine("swarm update --backup-every 2h"), 1, "Swarm updated.", "does not upload")
		check(s.T, s.RunArgs("swarm", "update", "--backup-recipient", bucketRecipient), 1, "Swarm updated.", "does not upload")
		shows(s, "swarm update --autolock=false", "Swarm updated.")
		if !storedSchedule(s).GetUploadsPaused() {
			s.Error("the uploads are resumed")
		}
	})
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
		return clitest.RunWithoutDaemon(t, iostreams.Streams{}, append([]string{"swarm", "backup", command, "--repository", bucket.Location, "--login-file", login}, args...)...)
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
