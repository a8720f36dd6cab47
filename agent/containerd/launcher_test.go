package containerd_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestSecretVariables shares one containerd among its parts.
func TestSecretVariables(t *testing.T) {
	if containerdtest.RanInOpenRoot(t) {
		return
	}
	th := newTestHost(t)
	renew(guarded(t, th), time.Hour, time.Hour)
	for name, test := range map[string]func(*testing.T, *testHost){
		"each process gets the value and no disk": valueReachesProcesses,
		"the program starts as without them":      launchChangesNothing,
		"a bad program fails as without them":     launchFailsAsRunc,
	} {
		t.Run(name, func(t *testing.T) {
			own := *th
			own.t = t
			test(t, &own)
		})
	}
}

const secretVariable = `DB=app:{{secret "pw"}}`

// specWithPassword returns a task with the secret pw, which only root can read, and with one more variable.
func (th *testHost) specWithPassword(tmpl *modelv1.TaskTemplate, password, variable string) exec.Spec {
	secret := id.New()
	tmpl.Secrets = []*modelv1.FileReference{{File: secret.Bytes(), Name: "pw", Target: "/run/secrets/pw", Mode: new(uint32(0o400))}}
	tmpl.Container.Env, tmpl.Container.Mounts = append(tmpl.Container.Env, variable), hostLibraries()
	spec := th.spec(tmpl)
	spec.ReadFile = fileReader(map[id.ID]string{secret: password})
	return spec
}

func valueReachesProcesses(t *testing.T, th *testHost) {
	password := rand.Text()
	for name, change := range map[string]func(*exec.Spec){
		"read-only": func(s *exec.Spec) {
			s.Template.Container.ReadOnly, s.Template.Container.CapDrop = true, []string{"ALL"}
		},
		"init":      func(s *exec.Spec) { s.Template.Container.Init = true },
		"exclusive": func(s *exec.Spec) { s.Exclusive = true },
		"private":   func(s *exec.Spec) { private(s.Template) },
	} {
		spec := th.specWithPassword(shell(`echo $DB >/dev/shm/seen; echo ready; `+forever), password, secretVariable)
		spec.Template.Container.User = "app"
		change(&spec)
		th.must(th.runtime.Task(spec).Prepare(th.ctx))
		th.must(th.runtime.Task(spec).Start(th.ctx))
		th.eventually("the program runs", func() bool { return th.printed(spec) != "" })
		spec.Template, spec.ReadFile = nil, nil // as after a restart without a journal
		c := th.runtime.Task(spec)
		for want, p := range map[string]exec.ProcessSpec{"app:" + password: {}, "own": {Env: []string{"DB=own"}}, "unset": {User: "7:7"}} {
			p.Args = script(`cat /dev/shm/seen; echo ${DB-unset}`).Args
			if _, got := th.exec(c, p); got != "app:"+password+"\n"+want+"\n" {
				t.Errorf("%s: the program and another process have %q, want the secret and %q", name, got, want)
			}
		}
		if list, err := th.runtime.Processes(spec.Task); err != nil || strings.Contains(fmt.Sprint(list), password) {
			t.Errorf("%s: got the processes %v, %v; want them without the secret", name, list, err)
		}
		defer func() { th.must(c.Remove(th.ctx)) }()
	}
	th.must(filepath.WalkDir(th.Dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			if text, _ := os.ReadFile(path); bytes.Contains(text, []byte(password)) { // namespaces cannot be read
				t.Errorf("%s contains the secret", path)
			}
		}
		return ignoreMissing(err)
	}))
}

// outcome runs a task, and describes its rejection or its end.
func (th *testHost) outcome(spec exec.Spec) string {
	c := th.runtime.Task(spec)
	defer func() { th.must(c.Remove(th.ctx)) }()
	th.must(c.Prepare(th.ctx))
	if err := c.Start(th.ctx); err != nil {
		return fmt.Sprint(errors.Is(err, taskstate.ErrRejected), err)
	}
	end, err := c.Wait(th.ctx)
	th.must(err)
	return fmt.Sprint(end.Code, " ", th.printed(spec))
}

// wantSame compares a result for a secret variable with that for a plain one of the same value.
func wantSame(t *testing.T, result func(variable string) string) {
	t.Helper()
	if got, want := result(secretVariable), result("DB=app:x"); got != want {
		t.Errorf("with a secret variable:\n%s\nwithout:\n%s", got, want)
	}
}

func launchChangesNothing(t *testing.T, th *testHost) {
	for _, user := range []string{"0", "app"} {
		wantSame(t, func(variable string) string {
			tmpl := shell(`echo $$ $0; umask; ls /proc/self/fd; cat /proc/1/environ /proc/1/limits; exec grep -E '^(Sig(Blk|Ign)|Cap|NoNew|Seccomp|.id|Groups)' /proc/1/status`)
			c := tmpl.Container
			tmpl.Defaults, c.User, c.Hostname, c.NoNewPrivileges = 2, user, "web", user == "0"
			c.Ulimits = []*modelv1.Ulimit{{Name: "nofile", Soft: 200, Hard: 900}}
			c.Env = []string{"GODEBUG=inittrace=1,fips140=bad", "GOMEMLIMIT=much", "SKEP_LAUNCH_A=1", `B={{secret "pw"}}`, "B=last", "C={{`{{secret \"pw\"}}`}}"}
			if variable != secretVariable {
				c.Env[3] = "B=x"
			}
			return th.outcome(th.specWithPassword(tmpl, "x", variable))
		})
	}
}

func launchFailsAsRunc(t *testing.T, th *testHost) {
	for _, program := range []string{"missing", "/etc/passwd", "/run/secrets/pw"} {
		wantSame(t, func(variable string) string {
			spec := th.specWithPassword(shell(""), "x", variable)
			spec.Template.Container.Command, spec.Template.Secrets[0].Mode = []string{program}, new(uint32(0o555))
			return th.outcome(spec)
		})
	}
	wantSame(t, func(variable string) (all string) {
		c := th.runtime.Task(th.specWithPassword(shell(forever), "x", variable))
		th.must(errors.Join(c.Prepare(th.ctx), c.Start(th.ctx)))
		for _, program := range []string{"missing", "./missing", "/etc", "/etc/passwd/x"} {
			_, err := c.Exec(th.ctx, exec.ProcessSpec{ID: exec.UserProcess + "1", Args: []string{program}, Detached: true})
			all += fmt.Sprintln(err)
		}
		if variable == secretVariable { // for a check, only the launcher searches
			if end, got := th.exec(c, exec.ProcessSpec{Args: []string{"missing"}}); end.Code != 127 || got == "" || !strings.HasPrefix(all, got) {
				t.Errorf("a missing check ends with %d, %q; want 127 and the first line of %q", end.Code, got, all)
			}
		}
		th.must(c.Remove(th.ctx))
		return all
	})
}
