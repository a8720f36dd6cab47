package conn_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
)

func TestInspectAsksNodesAtTheSameTime(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for n, name := range []string{"v1", "v2", "v3"} {
			s.Ctl(fmt.Sprintf("volume create --opt pin=true --node dev0%d %s", n+1, name))
		}
		// Each node takes a second for its answer.
		clitest.OnNodeCall(s, func(_ context.Context, _ byte, _ *localv1.CheckNetworkRequest, answer *localv1.CheckNetworkResponse) error {
			time.Sleep(time.Second)
			answer.Encryption = localv1.LinkEncryption_LINK_ENCRYPTION_OFF
			return nil
		})
		clitest.OnRequest(s, func(context.Context, *controlv1.GetVolumeRequest) error { time.Sleep(time.Second); return nil })
		for want, line := range map[string]string{
			"dev03 off\ndev01 off\ndev02 off\n": "node inspect --format '{{.Description.Hostname}} {{.Network.Encryption}}' dev03 dev01 dev02",
			"v3\nv1\nv2\n":                      "volume inspect --format {{.Name}} v3 v1 v2",
		} {
			if r := s.Want(line, 0); r.Out != want || r.Took != time.Second {
				s.Errorf("%s: got %v, want %q after a second", line, r, want)
			}
		}
	})
}

func TestOnlyFailedReadsGoToTheNextHost(t *testing.T) {
	t.Parallel()
	inTwoSwarms(t, func(a, b *clitest.Swarm) {
		a.AddVolume(1, &modelv1.NodeVolume{Name: "data"})
		b.AddVolume(1, &modelv1.NodeVolume{Name: "data"})
		a.Fail("GetVolume", gone)
		if r := run(a, b, "volume inspect --format {{.Name}} missing data"); r.Code != 1 || r.Out != "data\n" || !strings.Contains(r.Err, "missing") {
			a.Errorf("got %v, want one volume and an error about the other", r)
		}
		if !slices.Equal(b.Calls(), []string{"GetVolume"}) {
			a.Errorf("got calls %q to the second host, want one GetVolume", b.Calls())
		}
	})
}
