package containerd

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/taskstate"
)

// TestRejectionStartsWithCause checks the beginning of rejections, because a list of
// tasks shows only their first thirty characters.
func TestRejectionStartsWithCause(t *testing.T) {
	t.Parallel()
	const ref = "docker.io/library/alpine:nope"
	c := &controller{}
	var none credentials
	bee := credentials{host: "registry-1.docker.io", user: "bee", secret: sealed.NewSecret([]byte("hunter2"))}
	token := credentials{host: "registry-1.docker.io", bearer: sealed.NewSecret([]byte("hunter2"))}
	forbidden := remoteerrors.ErrUnexpectedStatus{StatusCode: http.StatusForbidden, RequestURL: "https://registry-1.docker.io/v2/"}
	runc := "failed to create shim task: OCI runtime create failed: runc create failed: unable to start container process: "
	for _, tt := range []struct {
		err  error
		want string
	}{
		{pullError(ref, none, errdefs.ErrNotFound), "no such image alpine:nope: registry docker.io does not have it"},
		{pullError(ref, none, fmt.Errorf("no match for platform in manifest: %w", errdefs.ErrNotFound)), "image alpine:nope: registry docker.io has it, but not for "},
		{pullError(ref, none, errors.New("layer is broken")), "image alpine:nope: layer is broken"},
		{pullError(ref, none, docker.ErrInvalidAuthorization), "image alpine:nope: registry docker.io refuses access without credentials: no such repository, or it is private; "},
		{pullError(ref, bee, docker.ErrInvalidAuthorization), "image alpine:nope: registry docker.io refuses user bee: the password is wrong or has expired, "},
		{pullError(ref, token, forbidden), "image alpine:nope: registry docker.io refuses the token: it is wrong or has expired, "},
		{c.createError(errors.New(`user "ghost": no users found`)), `user "ghost": no users found`},
		{c.startError(errors.New(runc + `exec: "/nope": no such file`)), `exec: "/nope": no such file`},
	} {
		if !errors.Is(tt.err, taskstate.ErrRejected) || !strings.HasPrefix(tt.err.Error(), tt.want) {
			t.Errorf("%v, want a rejection that starts with %q", tt.err, tt.want)
		}
		if refused := strings.Contains(tt.err.Error(), " refuses "); strings.Contains(tt.err.Error(), "hunter2") ||
			refused != strings.HasSuffix(tt.err.Error(), `log in with "docker login docker.io", then "ctl service update --with-registry-auth SERVICE"`) {
			t.Errorf("%v, want a login hint only after a refusal, and never the secret", tt.err)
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
