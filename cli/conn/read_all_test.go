package conn_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestInspectAsksNodesAtTheSameTime(t *testing.T) {
	t.Parallel()
	for want, args := range map[string][]string{
		"dev03 off\ndev01 off\ndev02 off\n": {"node", "inspect", "--format", "{{.Description.Hostname}} {{.Network.Encryption}}", "dev03", "dev01", "dev02"},
		"c\na\nb\n":                         {"volume", "inspect", "--format", "{{.Name}}", "c", "a", "b"},
	} {
		t.Run(args[0], func(t *testing.T) {
			t.Parallel()
			s := clitest.ThreeManagers()
			s.NodeNetwork = &controlv1.CheckNodeNetworkResponse{Network: &localv1.CheckNetworkResponse{Encryption: localv1.LinkEncryption_LINK_ENCRYPTION_OFF}}
			for _, name := range []string{"a", "b", "c"} {
				s.Volumes = append(s.Volumes, &controlv1.VolumeView{Volume: &modelv1.NodeVolume{Name: name}})
			}
			var asked atomic.Int32
			all := make(chan struct{})
			s.AskNode = func(ctx context.Context) { // no node answers before all are asked
				if asked.Add(1) == 3 {
					close(all)
				}
				select {
				case <-all:
				case <-ctx.Done():
				}
			}
			if out, errs, code := run(t, []*clitest.Swarm{s}, args...); code != 0 || out != want {
				t.Errorf("got exit %d with %q, want %q: %s", code, out, want, errs)
			}
		})
	}
}

func TestOnlyFailedReadsGoToTheNextHost(t *testing.T) {
	t.Parallel()
	a, b := failingSwarm("GetVolume", gone), clitest.ThreeManagers()
	for _, s := range []*clitest.Swarm{a, b} {
		s.Volumes = []*controlv1.VolumeView{{Volume: &modelv1.NodeVolume{Name: "data"}}}
	}
	out, errs, code := run(t, []*clitest.Swarm{a, b}, "volume", "inspect", "--format", "{{.Name}}", "missing", "data")
	if code != 1 || out != "data\n" || !strings.Contains(errs, "missing") {
		t.Errorf("got exit %d with %q and %q, want one volume and an error about the other", code, out, errs)
	}
	if !slices.Equal(b.Calls, []string{"GetVolume"}) {
		t.Errorf("got calls %q to the second host, want one GetVolume", b.Calls)
	}
}
