package workload_test

import (
	"bytes"
	"os"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/workload/workloadtest"
	"github.com/skep-project/skep/ca"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheAddressForALoginFollowsTheManagersWithoutASignature(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{Login: true, Signal: "HUP"}, func(n *node) {
		root := ca.DigestText(workloadtest.Pin)
		n.known.Store(&[]string{"b:2377", "a:2377"})
		n.must(n.attach(n.Context()))
		for _, step := range []struct {
			managers []string
			address  string
			signals  int
		}{
			{[]string{"a:2377", "b:2377"}, "@a:2377,b:2377", 0},
			{[]string{"c:2377"}, "@c:2377", 1},
		} {
			n.known.Store(&step.managers)
			n.pass(time.Minute)
			if got, signals := string(n.read("login/address")), n.container.failWith(nil); got != root+step.address || signals != step.signals {
				n.Errorf("got %s after %d signals, want %s after %d", got, signals, root+step.address, step.signals)
			}
		}
		if requests := n.managers.Requests(); requests != 1 {
			n.Errorf("got %d requests, want 1", requests)
		}
	})
}

func TestTheTokenForALoginIsPrivateAndRenewedAlsoWithAFixedCertificate(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{Login: true, Expiry: int64(720 * time.Hour)}, func(n *node) {
		n.known.Store(&[]string{"a:2377"})
		n.must(n.attach(n.Context()))
		first := n.read("login/token")
		info, err := os.Stat(n.path("login/token"))
		n.must(err)
		if info.Mode() != 0o400 {
			n.Errorf("the token has the mode %v, want 0400", info.Mode())
		}
		n.pass(50 * time.Minute)
		if bytes.Equal(first, n.read("login/token")) {
			n.Error("the task has its first token after 50 minutes, want a new one")
		}
	})
}
