package client

import (
	"context"
	"net"
	"syscall"
	"testing"

	"github.com/skep-project/skep/internal/rpc"
)

func TestAJoinToAClosedPortHintsAtTheFirewall(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{syscall.EHOSTUNREACH, syscall.ECONNREFUSED, context.DeadlineExceeded} {
		dial := func(context.Context, string) (net.Conn, error) { return nil, cause }
		_, err := Enroll(t.Context(), Join{Remotes: []string{"192.0.2.1:2377", "192.0.2.2:2377"}, Dial: dial})
		if got := rpc.HintOf(err); got != unreachableHint {
			t.Errorf("%v: the hint is %q; want %q", err, got, unreachableHint)
		}
	}
}
