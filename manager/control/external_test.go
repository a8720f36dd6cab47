package control

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnswersContainNoExternalCAKey(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	at := func() []*modelv1.ExternalCA {
		return []*modelv1.ExternalCA{{Url: "https://one:8888", AuthKey: []byte("hidden")}}
	}
	c := proto.CloneOf(w.snapshot().Cluster())
	c.Root.Key, c.Root.External = nil, at()
	c.Root.Rotation = &modelv1.RootRotation{From: &modelv1.RootKey{External: at()}, To: &modelv1.RootKey{External: at()}}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
	resp, err := w.GetCluster(w.Ctx(), &controlv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	data, err := proto.Marshal(resp)
	if err != nil || bytes.Contains(data, []byte("hidden")) || resp.GetCluster().GetRoot().GetExternal()[0].GetUrl() == "" {
		t.Errorf("GetCluster returned root %v, error %v; want the URL without the key", resp.GetCluster().GetRoot(), err)
	}
	up, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: c.GetSpec(), External: []*modelv1.ExternalCA{{Url: "https://two:8888", AuthKey: []byte("hidden")}}})
	if err != nil {
		t.Fatal(err)
	}
	if data, err := proto.Marshal(up); err != nil || bytes.Contains(data, []byte("hidden")) {
		t.Errorf("UpdateCluster returned the key of the external CA, or error %v", err)
	}
	if got := w.snapshot().Cluster().GetRoot().GetExternal(); len(got) != 1 || got[0].GetUrl() != "https://two:8888" || string(got[0].GetAuthKey()) != "hidden" {
		t.Errorf("stored external CAs = %v, want https://two:8888 with its key", got)
	}
}

// TestACertificateLifetimeThatTheExternalCARefusesIsRefused checks the certificate lifetime against
// the external CA. With a wrong lifetime, no node could renew its certificate.
func TestACertificateLifetimeThatTheExternalCARefusesIsRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	c := proto.CloneOf(w.snapshot().Cluster())
	c.Root.Key, c.Root.External = nil, []*modelv1.ExternalCA{{Url: "https://one:8888"}}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
	set := func(life time.Duration) error {
		spec := proto.CloneOf(c.GetSpec())
		spec.CertExpiry = int64(life)
		_, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: spec})
		return err
	}
	if err := set(30 * time.Minute); !errdefs.IsInvalidArgument(err) {
		t.Errorf("certificate lifetime of 30m: got error %v, want InvalidArgument", err)
	}
	if err := set(2 * time.Hour); err != nil {
		t.Errorf("certificate lifetime of 2h: got error %v, want nil", err)
	}
	tried := w.cfg.Roots.(*fakeRootRotator).checked
	if err := set(2 * time.Hour); err != nil || w.cfg.Roots.(*fakeRootRotator).checked != tried {
		t.Errorf("unchanged lifetime: got error %v, or the external CA was checked again", err)
	}
}

func TestInvalidExternalCAsAreRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	cas := func(urls ...string) (out []*modelv1.ExternalCA) {
		for _, u := range urls {
			out = append(out, &modelv1.ExternalCA{Url: u})
		}
		return out
	}
	root := []byte("root")
	for name, tt := range map[string]struct {
		q    *controlv1.RotateRootRequest
		want string
	}{
		"without TLS":                      {&controlv1.RotateRootRequest{Certificate: root, External: cas("http://one")}, "want https"},
		"duplicate URL":                    {&controlv1.RotateRootRequest{Certificate: root, External: cas("https://one", "https://one")}, "given twice"},
		"too many":                         {&controlv1.RotateRootRequest{Certificate: root, External: cas(strings.Fields(strings.Repeat("https://one ", 9))...)}, "at most 8"},
		"no root":                          {&controlv1.RotateRootRequest{External: cas("https://one")}, "a root CA needs"},
		"no key":                           {&controlv1.RotateRootRequest{Certificate: root}, "a root CA needs"},
		"key and external CA":              {&controlv1.RotateRootRequest{Certificate: root, Key: []byte("k"), External: cas("https://one")}, "not both"},
		"cross certificate without a root": {&controlv1.RotateRootRequest{Cross: root}, "a cross certificate needs"},
		"invalid certificate to trust":     {&controlv1.RotateRootRequest{Certificate: root, External: []*modelv1.ExternalCA{{Url: "https://one", Trust: [][]byte{[]byte("x")}}}}, "certificate to trust"},
	} {
		tt.q.RequestId = newRequestID()
		if _, err := w.RotateRoot(w.Ctx(), tt.q); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got error %v, want %q", name, err, tt.want)
		}
	}
	_, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: &modelv1.ClusterSpec{Name: "default"}, External: cas("https://one")})
	if !errdefs.IsFailedPrecondition(err) {
		t.Errorf("external CA for a root with its key in the swarm: got error %v, want FailedPrecondition", err)
	}
}
