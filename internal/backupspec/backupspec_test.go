package backupspec

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var save = Task{Action: Save, Repository: "s3:s3.example.com/backups/db", KeepDays: 30}

func template() *modelv1.TaskTemplate {
	return &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: Image, Args: save.Args()}}
}

func TestThePasswordIsThatOfOpenSSL(t *testing.T) {
	const want = "1592e9ae53d79e7ec575325e3c3ab487ac6263401866ee9b75022f3230736335" // printf db | openssl dgst -sha256 -hmac key
	if got := string(Password(sealed.NewSecret([]byte("key")), "db").Reveal()); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestOnlyTheImageHasATask(t *testing.T) {
	job := template()
	if got := TaskOf(job); got != save {
		t.Errorf("got %+v, want %+v", got, save)
	}
	if job.Container.Image = "restic"; TaskOf(job) != (Task{}) {
		t.Errorf("got %+v for another image, want none", TaskOf(job))
	}
}

func TestInvalidArgumentsAreRefusedWithoutTheirPassword(t *testing.T) {
	for _, line := range []string{
		"", "prune --repository=s3:a/b", "list", "list --repository=/data", "list --repository=rclone:a", "list --repository=sftp:a:b",
		"list --repository=gs:a:/b", "list --repository=rest:http+unix:///a", "list --repository=rest:https://a:s3cret@b",
		"list --repository=s3:a/b --password-command=s3cret", "list --repository=s3:a/b s3cret", "list --repository=s3:" + strings.Repeat("a", maxRepository),
		"save --repository=s3:a/b --keep=1d", "save --repository=s3:a/b --keep=30", "save --repository=s3:a/b --keep=3651d",
		"restore --repository=s3:a/b", "restore --repository=s3:a/b --backup=latest",
	} {
		if _, err := ParseTask(strings.Fields(line)); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%q: got %v, want an error without the password", line, err)
		}
	}
}

func TestTheImageRunsNoOtherCode(t *testing.T) {
	for text, valid := range map[string]bool{
		`container {mounts {target: "/data/shop_db.1"} mounts {target: "/tmp"} health {test: "NONE"}}`: true,
		`secrets {target: "/run/secrets/password"} secrets {target: "/run/secrets/login"}`:             true,
		`configs {target: "/etc/ssl/certs/own.pem"}`:                                                   true,

		`container {command: "/data/db/x"}`:                 false,
		`container {command: ""}`:                           false,
		`container {args: "--help"}`:                        false,
		`container {health {test: ["CMD", "/data/db/x"]}}`:  false,
		`container {devices {}}`:                            false,
		`container {mounts {target: "/bin"}}`:               false,
		`container {mounts {target: "/data/.."}}`:           false,
		`container {mounts {target: "/data/db/link"}}`:      false,
		`container {mounts {target: "/data/{{.Node.ID}}"}}`: false,
		`secrets {target: "/bin/restic"}`:                   false,
		`configs {target: "/sbin/docker-init"}`:             false,
		`identity {}`:                                       false,
	} {
		job, more := template(), &modelv1.TaskTemplate{}
		if err := prototext.Unmarshal([]byte(text), more); err != nil {
			t.Fatal(err)
		}
		proto.Merge(job, more)
		if err := CheckTemplate(job); (err == nil) != valid {
			t.Errorf("%s: got %v, want valid = %v", text, err, valid)
		}
	}
}

func FuzzParseTask(f *testing.F) {
	f.Add(strings.Join(save.Args(), " "))
	f.Add("restore --repository rest:https://[::1]:8000/db --backup " + strings.Repeat("a", 64))
	f.Fuzz(func(t *testing.T, line string) {
		if task, err := ParseTask(strings.Split(line, " ")); err == nil {
			if again, err := ParseTask(task.Args()); err != nil || again != task {
				t.Errorf("got %+v, %v; want %+v", again, err, task)
			}
		}
	})
}
