package cli_test

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/completion"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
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

// stored returns the present version of a secret or config, with its data.
func stored(s *clitest.Swarm, name string) *modelv1.File {
	snap := s.Snapshot()
	return cmp.Or(snap.NamedFile(modelv1.FileKind_FILE_KIND_SECRET, name), snap.NamedFile(modelv1.FileKind_FILE_KIND_CONFIG, name))
}

func TestSecretsAndConfigsHaveDockersOutput(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		const text = "\xef\xbb\xbfhunter2\r\n"
		file := fileWith(t, text)
		s.Ctl("secret create --label tier=web -l a key " + file)
		s.Ctl("config create app.conf " + file)
		for _, name := range []string{"key", "app.conf"} {
			if got := string(stored(s, name).GetData()); got != text {
				t.Errorf("%s has the data %q, want it unchanged", name, got)
			}
		}
		if r := s.RunLine("secret ls"); strings.Join(strings.Fields(r.Out), " ") != "ID NAME DRIVER CREATED UPDATED VERSION SERVICES "+formatter.ID(stored(s, "key").GetId())+" key less than a second ago less than a second ago 1" {
			t.Errorf("secret ls printed %q", r.Out)
		}
		check(t, s.RunLine("config ls --format {{.Name}}"), 0, "app.conf\n")
		check(t, s.RunLine("secret inspect key -f {{.Spec.Name}}:{{.Spec.Labels.tier}}:{{.Version.Index}}"), 0, fmt.Sprintf("key:web:%d\n", stored(s, "key").GetMeta().GetVersion()))
		if r := s.RunLine("secret inspect key"); r.Code != 0 || strings.Contains(r.Out, "Data") {
			t.Errorf("secret inspect printed data: %s", r.Out)
		}
		check(t, s.RunLine("config inspect app.conf"), 0, `"Data": "77u/aHVudGVyMg0K"`)
		check(t, s.RunLine("config inspect --pretty app.conf"), 0, "Data:\n"+text)
		s.Ctl("service create -d --name web --no-resolve-image --secret key --config source=app.conf,target=/etc/app.conf,uid=33,mode=0400 alpine")
		check(t, s.RunLine("service inspect web -f {{range.Spec.TaskTemplate.ContainerSpec.Secrets}}{{.File.Name}}:{{.SecretName}}:{{.File.Mode}}{{end}}"), 0, "key:key:292\n")
		check(t, s.RunLine("service inspect web -f {{range.Spec.TaskTemplate.ContainerSpec.Configs}}{{.File.Name}}:{{.ConfigName}}:{{.File.UID}}:{{.File.Mode}}{{end}}"), 0, "/etc/app.conf:app.conf:33:256\n")
		s.Ctl("config create --template-driver golang app.tmpl " + file)
		check(t, s.RunLine("config inspect app.tmpl -f {{.Spec.Templating.Name}}"), 0, "golang\n")
		s.Want("secret rm key", 1, "secret key is in use by service web")
		check(t, s.RunLine("service update -d --secret-rm key --config-rm app.conf web"), 0, "web\n")
		check(t, s.RunLine("secret rm key"), 0, "key\n")
		check(t, s.RunLine("config rm app.conf"), 0, "app.conf\n")
	})
}

func TestInvalidSecretsAreRefused(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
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
			s.Want(line, want.code, want.text)
		}
	})
}

func TestRotationShowsTheUpdateOfEachService(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("secret create key - <old")
		s.Ctl("service create --secret key --name web alpine")
		s.Ctl("service create --secret key --name db alpine")
		r := s.RunLine("secret rotate key <new\r\n")
		check(t, r, 0, formatter.ID(stored(s, "key").GetId())+"\n", "ctl: service web\n", "ctl: service db\n", "overall progress: 1 out of 1 tasks\n", "verify: Service converged\n")
		if got := string(stored(s, "key").GetData()); got != "new\r\n" {
			t.Errorf("the data is %q, want it unchanged", got)
		}
		check(t, s.RunLine("secret ls --format {{.Name}}:{{.Version}}:{{.Services}}"), 0, "key:2:db, web\n")
		check(t, s.RunLine("secret inspect key -f {{.Number}}{{range.Services}}:{{.Name}}{{end}}"), 0, "2:db:web\n")
		s.Ctl("service create --secret key --name app alpine crash-later")
		s.Want("secret rotate -q key <bad", 1, "secret key was not changed, and its services return to the former version: service app: update paused", "ctl service ps SERVICE --no-trunc")
		check(t, s.RunLine("secret inspect --pretty key"), 0, "State:")
		s.Want("service create --secret key --name down alpine crash", 1)
		s.Want("secret rotate -q key <bad", 1, "service down is down, none of its tasks runs", "see: ctl explain down")
	})
}

func TestDataOfARotationFromStandardInput(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		check(t, s.RunArgs("config", "create", "app", fileWith(t, "old")), 0, "")
		for _, line := range []string{"config rotate app", "config rotate app -"} {
			check(t, s.RunLine(line+" <"+line), 0, "")
			if got := string(stored(s, "app").GetData()); got != line {
				t.Errorf("%s sent %q", line, got)
			}
		}
		s.Want("config rotate app", 1, "rotate config: standard input is empty")
		s.Want("config rotate", 2, "config rotate: no config given")
	})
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
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			left := tt.typed
			check(t, s.RunArgs("secret", "create", "key", fileWith(t, "old")), 0, "")
			r := s.RunIn(s.Context(), iostreams.Streams{Console: &fakeConsole{}, Ask: func(context.Context, string) (sealed.Secret, error) {
				next := left[0]
				left = left[1:]
				return sealed.NewSecret([]byte(next)), nil
			}}, "secret", "rotate", "key")
			check(t, r, tt.code, "", tt.message)
			if got := string(stored(s, "key").GetData()); got != tt.data || len(left) > 0 || strings.Contains(r.Out+r.Err, "hunter") {
				t.Errorf("typed %q: data %q, %d entries unread, output %q; want %q, all entries read and none shown", tt.typed, got, len(left), r.Out+r.Err, tt.data)
			}
		})
	}
}

func TestLabelsOfASecretCanChange(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		check(t, s.RunLine("secret create --label a=1 --label b=2 key "+fileWith(t, "data")), 0, "")
		s.Fail("UpdateSecret", rpc.Errorf(errdefs.ErrAborted, "update out of sequence"))
		check(t, s.RunLine("secret update --label-rm a --label-add c=x=y key"), 0, "key\n")
		check(t, s.RunLine("secret ls --format {{.Labels}}"), 0, "b=2,c=x=y\n")
		s.Want("secret update key", 2, "secret update: nothing to change", "ctl secret rotate")
		s.Want("secret update --label-add =1 key", 2, "want KEY=VALUE")
	})
}

func TestIfChangedComparesWithTheDataOfARotationInProgress(t *testing.T) {
	t.Parallel()
	for noun, method := range map[string]string{"secret": "RotateSecret", "config": "RotateConfig"} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Ctl(noun + " create key - <old")
			s.Ctl("service create --" + noun + " key alpine hang-later")
			s.Ctl(noun + " rotate -d key <new")
			s.ForgetCalls()
			check(t, s.RunLine(noun+" rotate -d --if-changed key <new"), 0, formatter.ID(stored(s, "key").GetRotation().GetNext()), "is getting this data already")
			if slices.Contains(s.Calls(), method) {
				t.Errorf("%s: the same data has requested another rotation", noun)
			}
			if s.RunLine(noun + " rotate -d --if-changed key <old"); !slices.Contains(s.Calls(), method) {
				t.Errorf("%s: the former data counts as unchanged", noun)
			}
		})
	}
}

// clientOf creates the user ann with the flags, and returns a machine that has the context ann.
func clientOf(s *clitest.Swarm, flags string) *clitest.Client {
	s.Helper()
	machine, file := s.Client("bob", modelv1.UserRole_USER_ROLE_VIEWER), filepath.Join(s.TempDir(), "ann")
	s.Ctl("user create " + flags + " --output " + file + " ann")
	check(s.T, machine.Run("context create ann --from "+file), 0, "")
	return machine
}

func TestASupplierWaitsForAnEarlierRotationAndReportsItsOwn(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Ctl("secret create key - <old")
		check(t, s.RunArgs(completion.HiddenCommand, "--", "user", "create", "--secret", "k"), 0, "words\nkey")
		s.Ctl("service create --secret key --name web alpine")
		supplier := clientOf(s, "--role supplier --secret key")
		s.Ctl("secret rotate -d key <earlier")
		check(t, supplier.Run("--context ann secret rotate key "+fileWith(t, "new")), 0, "")
		if got := string(stored(s, "key").GetData()); got != "new" {
			t.Errorf("the data is %q, want that of the supplier", got)
		}
		s.Ctl("service create --secret key --name app alpine crash-later")
		check(t, supplier.Run("--context ann secret rotate key "+fileWith(t, "bad")), 1, "", "secret key was not changed", "ctl secret inspect --pretty key")
	})
}

func TestTheRotationOfASupplierExitsWith4WhileANodeKeepsTheOldSecret(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Ctl("secret create key - <old")
		s.Ctl("service create --secret key --mode global --name web alpine")
		s.Ctl("node update --availability pause dev02")
		supplier, rotate := clientOf(s, "--role supplier --secret key"), "--context ann secret rotate --if-changed key "+fileWith(t, "new")
		for range 2 {
			r := supplier.Run(rotate)
			if check(t, r, 4, "", "secret key has not reached 1 task"); strings.Contains(r.Err, "web") {
				t.Errorf("the supplier sees the service: %v", r)
			}
		}
		s.Ctl("node update --availability drain dev02")
		check(t, supplier.Run(rotate), 0, "")
	})
}
