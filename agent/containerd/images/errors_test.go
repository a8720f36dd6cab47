package images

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

// TestARejectedPullStartsWithTheCause checks the beginning of rejections, because a list of
// tasks shows only their first thirty characters.
func TestARejectedPullStartsWithTheCause(t *testing.T) {
	t.Parallel()
	const ref = "docker.io/library/alpine:nope"
	var none credentials
	bee := credentials{host: "registry-1.docker.io", user: "bee", secret: sealed.NewSecret([]byte("hunter2"))}
	token := credentials{host: "registry-1.docker.io", bearer: sealed.NewSecret([]byte("hunter2"))}
	forbidden := remoteerrors.ErrUnexpectedStatus{StatusCode: http.StatusForbidden, RequestURL: "https://registry-1.docker.io/v2/"}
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
