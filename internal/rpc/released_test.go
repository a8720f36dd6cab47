package rpc

import (
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
)

// Released clients recognise these refusals by their texts. If the test fails, change the code and not the text.
func TestRefusalsKeepTheirReleasedTexts(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		written  error
		part     func(error) string
		released string
		reader   func(error) bool
	}{
		{RefuseNoDefaultTokens(), error.Error, "the swarm has no default join tokens: they are disabled", IsNoDefaultTokens},
		{RefuseEarlyRenewal("ann", time.Hour, time.Unix(0, 0)), HintOf, "it may be renewed from 1970-01-01T00:00:00Z on", IsEarlyRenewal},
		{RefuseEndedLogin(ca.UserIdentity{}), HintOf, "log in again: ctl login", IsEndedLogin},
	} {
		if got := tt.part(tt.written); got != tt.released {
			t.Errorf("got %q, want %q", got, tt.released)
		}
		if !tt.reader(tt.written) || tt.reader(errdefs.ErrFailedPrecondition) {
			t.Errorf("the reader of %q does not distinguish it from other errors", tt.released)
		}
	}
}
