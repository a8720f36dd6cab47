package containerd

import (
	"errors"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
)

// TestRejectionStartsWithCause checks the beginning of rejections, because a list of
// tasks shows only their first thirty characters.
func TestRejectionStartsWithCause(t *testing.T) {
	t.Parallel()
	c := &controller{}
	runc := "failed to create shim task: OCI runtime create failed: runc create failed: unable to start container process: "
	for _, tt := range []struct {
		err  error
		want string
	}{
		{c.createError(errors.New(`user "ghost": no users found`)), `user "ghost": no users found`},
		{c.startError(errors.New(runc + `exec: "/nope": no such file`)), `exec: "/nope": no such file`},
	} {
		if !errors.Is(tt.err, taskstate.ErrRejected) || !strings.HasPrefix(tt.err.Error(), tt.want) {
			t.Errorf("%v, want a rejection that starts with %q", tt.err, tt.want)
		}
	}
}

func TestOnlyARefusalOfRuncRejectsAStart(t *testing.T) {
	t.Parallel()
	const created = "failed to create shim task: OCI runtime create failed: "
	c := &controller{}
	for text, want := range map[string]bool{
		created + `runc create failed: unable to start container process: exec: "/nope": no such file`:                   true,
		created + "runc create failed: container with given ID already exists":                                           false,
		created + "runc create failed: container's cgroup is not empty: 1 process(es) found":                             false,
		created + "unable to retrieve OCI runtime error (open /run/log.json: no such file or directory): signal: killed": false,
		"mkdir /run/skep/containerd/state/io.containerd.runtime.v2.task/skep/a: file exists":                             false,
		"task a: already exists":                    false,
		"failed to create shim task: ttrpc: closed": false,
	} {
		if err := c.startError(errors.New(text)); errors.Is(err, taskstate.ErrRejected) != want {
			t.Errorf("%v: rejected %v, want %v", err, !want, want)
		}
	}
	if err := c.startError(taskstate.Reject(errors.New("no journal"))); !errors.Is(err, taskstate.ErrRejected) || err.Error() != "no journal" {
		t.Errorf("a rejection for another reason becomes %v", err)
	}
}

func TestAShimIsFoundByItsCommandLine(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]bool{
		"/usr/bin/containerd-shim-runc-v2 -namespace skep -id a -address /run/c.sock": true,
		"/usr/bin/containerd-shim-runc-v2 -namespace skep -id b -address /run/c.sock": false,
		"/usr/bin/containerd-shim-runc-v2 -namespace moby -id a -address /run/c.sock": false,
		"/usr/bin/vi -namespace skep -id a":                                           false,
		"/usr/bin/containerd-shim-runc-v2 -namespace skep -id":                        false,
		"": false,
	} {
		if got := isShimOf(strings.Split(line, " "), "skep", "a"); got != want {
			t.Errorf("%q: %v, want %v", line, got, want)
		}
	}
}
