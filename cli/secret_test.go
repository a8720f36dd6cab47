package cli_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fileWith writes data to a new file and returns its path.
func fileWith(t *testing.T, data string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(data), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestSecretsAndConfigsHaveDockersOutput(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing().AddNetworks()
	run := func(line string) clitest.Result { return clitest.Run(t, s, strings.Fields(line)...) }
	const text = "\xef\xbb\xbfhunter2\r\n"
	file := fileWith(t, text)
	check(t, run("secret create --label tier=web -l a key "+file), 0, "")
	check(t, run("config create app.conf "+file), 0, "")
	for i, f := range s.Files {
		if string(f.GetData()) != text {
			t.Errorf("file %d was sent as %q, want it unchanged", i, f.GetData())
		}
	}
	if r := run("secret ls"); strings.Join(strings.Fields(r.Out), " ") != "ID NAME DRIVER CREATED UPDATED VERSION SERVICES "+formatter.ID(clitest.ID("secret key"))+" key less than a second ago less than a second ago 1" {
		t.Errorf("secret ls printed %q", r.Out)
	}
	check(t, run("config ls --format {{.Name}}"), 0, "app.conf\n")
	check(t, run("secret inspect key -f {{.Spec.Name}}:{{.Spec.Labels.tier}}:{{.Version.Index}}"), 0, "key:web:7\n")
	if r := run("secret inspect key"); r.Code != 0 || strings.Contains(r.Out, "Data") {
		t.Errorf("secret inspect printed data: %s", r.Out)
	}
	check(t, run("config inspect app.conf"), 0, `"Data": "77u/aHVudGVyMg0K"`)
	check(t, run("config inspect --pretty app.conf"), 0, "Data:\n"+text)
	check(t, run("service create -d --name web --no-resolve-image --secret key --config source=app.conf,target=/etc/app.conf,uid=33,mode=0400 alpine"), 0, "")
	check(t, run("service inspect web -f {{range.Spec.TaskTemplate.ContainerSpec.Secrets}}{{.File.Name}}:{{.SecretName}}:{{.File.Mode}}{{end}}"), 0, "key:key:292\n")
	check(t, run("service inspect web -f {{range.Spec.TaskTemplate.ContainerSpec.Configs}}{{.File.Name}}:{{.ConfigName}}:{{.File.UID}}:{{.File.Mode}}{{end}}"), 0, "/etc/app.conf:app.conf:33:256\n")
	check(t, run("config create --template-driver golang app.tmpl "+file), 0, "")
	check(t, run("config inspect app.tmpl -f {{.Spec.Templating.Name}}"), 0, "golang\n")
	check(t, run("secret rm key"), 1, "", "secret key is in use by service web")
	check(t, run("service update -d --secret-rm key --config-rm app.conf web"), 0, "web\n")
	check(t, run("secret rm key"), 0, "key\n")
	check(t, run("config rm app.conf"), 0, "app.conf\n")
}

func TestInvalidSecretsAreRefused(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing().AddNetworks()
	big, empty := fileWith(t, strings.Repeat("x", 500<<10+1)), fileWith(t, "")
	for line, want := range map[string]struct {
		code int
		text string
	}{
		"secret create":                                    {2, "secret create: want a name and a file, got 0 arguments"},
		"secret create key":                                {2, "with - in place of FILE it reads standard input"},
		"secret create --driver vault key -":               {2, "--driver: the managers store all secrets"},
		"config create --template-driver go a -":           {2, `--template-driver "go": want golang`},
		"secret create key " + big:                         {1, "is larger than 500 KiB, the limit of a secret"},
		"secret create key " + empty:                       {1, "is empty"},
		"secret create key /nothing":                       {1, "create secret: open /nothing: no such file"},
		"secret inspect key":                               {1, "secret key not found"},
		"secret rm":                                        {2, "secret rm: no secret given"},
		"service create --secret a,b alpine":               {2, "want NAME or source=NAME"},
		"service create --secret target=a alpine":          {2, "source is missing"},
		"service create --secret source=a,mode=440 alpine": {2, "want an octal mode with a leading 0, such as 0440"},
		"service create --config source=a,uid=www alpine":  {2, `uid "www": want a number`},
		"service create --config source=a,owner=1 alpine":  {2, `unknown field "owner"`},
		"service create -d --secret missing alpine":        {1, "secret missing not found"},
	} {
		check(t, clitest.Run(t, s, strings.Fields(line)...), want.code, "", want.text)
	}
}

func TestRotationShowsTheUpdateOfEachService(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing().AddNetworks()
	run := func(line string) clitest.Result { return clitest.Run(t, s, strings.Fields(line)...) }
	old, next := fileWith(t, "old"), fileWith(t, "new\r\n")
	check(t, run("secret create key "+old), 0, "")
	for _, name := range []string{"web", "db"} {
		check(t, run("service create -d --no-resolve-image --update-monitor 0s --secret key --name "+name+" alpine"), 0, "")
	}
	check(t, run("secret rotate key "+next), 0, formatter.ID(clitest.ID("secretkey2"))+"\n",
		"ctl: service web\n", "ctl: service db\n", "overall progress: 1 out of 1 tasks\n", "verify: Service converged\n")
	if got := string(s.Files[0].GetData()); got != "new\r\n" {
		t.Errorf("the data was sent as %q, want it unchanged", got)
	}
	check(t, run("secret ls --format {{.Name}}:{{.Version}}:{{.Services}}"), 0, "key:2:web, db\n")
	check(t, run("secret inspect key -f {{.Number}}{{range.Services}}:{{.Name}}{{end}}"), 0, "2:web:db\n")
	s.RotationFailure = "service db: update paused: task 7 failed"
	check(t, run("secret rotate -q key "+old), 1, "", "secret key was not changed, and its services return to the former version: service db: update paused: task 7 failed", "ctl service ps SERVICE --no-trunc")
	for _, task := range s.Tasks {
		task.Task.Status.State = taskstate.Failed
	}
	check(t, run("secret rotate -q key "+old), 1, "", "service web is down, none of its tasks runs; see: ctl explain web")
	check(t, run("secret inspect --pretty key"), 0, "State:")
	check(t, run("secret rotate -d key "+old), 0, "")
}

func TestDataOfARotationFromStandardInput(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	check(t, clitest.Run(t, s, "config", "create", "app", fileWith(t, "old")), 0, "")
	for _, line := range []string{"config rotate app", "config rotate app -"} {
		check(t, clitest.RunIn(t, t.Context(), s, iostreams.Streams{In: strings.NewReader(line)}, strings.Fields(line)...), 0, "")
		if got := string(s.Files[0].GetData()); got != line {
			t.Errorf("%s sent %q", line, got)
		}
	}
	check(t, clitest.Run(t, s, "config", "rotate", "app"), 1, "", "rotate config: standard input is empty")
	check(t, clitest.Run(t, s, "config", "rotate"), 2, "", "config rotate: no config given")
}

func TestASecretIsRotatedOnlyIfItsDataIsTypedTwice(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		typed         []string
		code          int
		message, data string
	}{
		{[]string{"hunter2", "hunter2"}, 0, "", "hunter2"},
		{[]string{"hunter2", "hunter3"}, 2, "secret key was not changed: the two entries differ", "old"},
		{[]string{""}, 1, "no data was typed", "old"},
	} {
		s, left := clitest.ThreeManagers(), tt.typed
		check(t, clitest.Run(t, s, "secret", "create", "key", fileWith(t, "old")), 0, "")
		r := clitest.RunIn(t, t.Context(), s, iostreams.Streams{Console: &fakeConsole{}, Ask: func(context.Context, string) (sealed.Secret, error) {
			next := left[0]
			left = left[1:]
			return sealed.NewSecret([]byte(next)), nil
		}}, "secret", "rotate", "key")
		check(t, r, tt.code, "", tt.message)
		if got := string(s.Files[0].GetData()); got != tt.data || len(left) > 0 || strings.Contains(r.Out+r.Err, "hunter") {
			t.Errorf("typed %q: data %q, %d entries unread, output %q; want %q, all entries read and none shown", tt.typed, got, len(left), r.Out+r.Err, tt.data)
		}
	}
}

func TestLabelsOfASecretCanChange(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	run := func(line string) clitest.Result { return clitest.Run(t, s, strings.Fields(line)...) }
	check(t, run("secret create --label a=1 --label b=2 key "+fileWith(t, "data")), 0, "")
	s.Fail["UpdateSecret"] = []error{rpc.Errorf(errdefs.ErrAborted, "update out of sequence")}
	check(t, run("secret update --label-rm a --label-add c=x=y key"), 0, "key\n")
	check(t, run("secret ls --format {{.Labels}}"), 0, "b=2,c=x=y\n")
	check(t, run("secret update key"), 2, "", "secret update: nothing to change", "ctl secret rotate")
	check(t, run("secret update --label-add =1 key"), 2, "", "want KEY=VALUE")
}

func TestIfChangedComparesWithTheDataOfARotationInProgress(t *testing.T) {
	t.Parallel()
	for noun, method := range map[string]string{"secret": "RotateSecret", "config": "RotateConfig"} {
		s, old, next := clitest.ThreeManagers(), fileWith(t, "old"), fileWith(t, "new")
		check(t, clitest.Run(t, s, noun, "create", "key", old), 0, "")
		check(t, clitest.Run(t, s, noun, "create", "next", next), 0, "")
		s.Files[0].Rotation = &modelv1.FileRotation{Next: s.Files[1].GetId(), State: modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING}
		s.Files[1].Replaces = s.Files[0].GetId()
		check(t, clitest.Run(t, s, noun, "rotate", "-d", "--if-changed", "key", next), 0, formatter.ID(s.Files[1].GetId()), "is getting this data already")
		if slices.Contains(s.Calls, method) {
			t.Errorf("%s: the same data has requested another rotation", noun)
		}
		if clitest.Run(t, s, noun, "rotate", "-d", "--if-changed", "key", old); !slices.Contains(s.Calls, method) {
			t.Errorf("%s: the former data counts as unchanged", noun)
		}
	}
}

func TestASupplierWaitsForAnEarlierRotationAndReportsItsOwn(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	check(t, clitest.Run(t, s, "secret", "create", "key", fileWith(t, "old")), 0, "")
	if got := strings.Join(complete(t, s, "user create --secret k"), " "); !strings.HasPrefix(got, "words key") {
		t.Errorf("--secret completes to %q, want key", got)
	}
	s.Files[0].Rotation = &modelv1.FileRotation{State: modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING}
	s.RotationFailure = "task failed"
	r := s.RemoteClient(t, modelv1.UserRole_USER_ROLE_SUPPLIER).Run("--context", "far", "secret", "rotate", "key", fileWith(t, "new"))
	check(t, r, 1, "", "secret key was not changed", "ctl secret inspect --pretty key")
	if want := "GetSecretRotation GetSecretRotation RotateSecret GetSecretRotation"; !strings.Contains(strings.Join(s.Calls, " "), want) {
		t.Errorf("calls %q, want %q", s.Calls, want)
	}
}
