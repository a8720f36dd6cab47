package node

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestANewSwarmHasValidSettings: the managers would refuse every later change of settings that they do not accept.
func TestANewSwarmHasValidSettings(t *testing.T) {
	t.Parallel()
	ctx := rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, Local: true})
	for want, spec := range map[string]*modelv1.ClusterSpec{
		"data path port 80":                  {Networks: &modelv1.NetworkSettings{DataPathPort: 80}},
		`address pool "fd00::/48"`:           {Networks: &modelv1.NetworkSettings{AddressPools: []string{"fd00::/48"}}},
		"lease 3s: at least 3 heartbeats":    {Lease: int64(3 * time.Second)},
		"certificate expiry 1s: at least":    {CertExpiry: int64(time.Second)},
		"heartbeat 1ms: at least 100ms":      {HeartbeatPeriod: int64(time.Millisecond)},
		"dead manager removal 1s: at least ": {DeadManagerRemoval: int64(time.Second)},
	} {
		if _, err := (&local{}).Init(ctx, &localv1.InitRequest{Spec: spec}); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
