package node

import (
	"errors"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
)

func TestFirstAnswerCallsTheNextManager(t *testing.T) {
	down := rpc.Errorf(errdefs.ErrUnavailable, "connection refused")
	demoted := rpc.RefuseNotManager([]string{"10.0.0.2:2377"})
	expired := rpc.Errorf(errdefs.ErrUnauthenticated, "the certificate has expired")
	denied := rpc.Errorf(errdefs.ErrPermissionDenied, "node w1 has left the swarm")
	for name, tt := range map[string]struct {
		answers []error
		called  int
		want    error
	}{
		"the first answers":                        {[]error{nil, down}, 1, nil},
		"the first is down":                        {[]error{down, nil, down}, 2, nil},
		"the first is a worker now":                {[]error{demoted, nil}, 2, nil},
		"the first refuses the certificate":        {[]error{expired, nil}, 2, nil},
		"the first denies":                         {[]error{denied, nil}, 1, denied},
		"none answers":                             {[]error{down, demoted}, 2, demoted},
		"one refuses the certificate, one is down": {[]error{expired, down}, 2, expired},
	} {
		t.Run(name, func(t *testing.T) {
			called := 0
			err := firstAnswer(t.Context(), make([]*cav1.Manager, len(tt.answers)), func(*cav1.Manager) error {
				called++
				return tt.answers[called-1]
			})
			if !errors.Is(err, tt.want) || called != tt.called {
				t.Errorf("%v after %d calls, want %v after %d", err, called, tt.want, tt.called)
			}
		})
	}
}

func TestFirstAnswerWithoutManagers(t *testing.T) {
	if err := firstAnswer(t.Context(), nil, nil); !errdefs.IsUnavailable(err) {
		t.Errorf("%v, want an unavailable error", err)
	}
}
