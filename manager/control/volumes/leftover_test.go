package volumes_test

import (
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestACopyWithTheIDOfAnotherPinGetsAPinOnlyAfterTheAdvisedCommand(t *testing.T) {
	t.Parallel()
	create := func(w *diskWorld, node, name string) error {
		_, err := w.CreateVolume(w.Ctx(), &controlv1.CreateVolumeRequest{RequestId: newRequestID(), Name: name, Node: node, Options: map[string]string{"pin": "true"}})
		return err
	}
	for name, pin := range map[string]func(*diskWorld) error{
		"volume create":  func(w *diskWorld) error { return create(w, "dev02", "data") },
		"service create": func(w *diskWorld) error { return w.try(service("db", 1, "data")) },
	} {
		t.Run(name, func(t *testing.T) {
			inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
				w.open(1, "data-before", num(91).Bytes(), nil)
				w.open(2, "data", num(91).Bytes(), nil)
				if err := create(w, "dev01", "data-before"); err != nil {
					t.Fatal(err)
				}
				w.WantRefusal(pin(w), errdefs.IsFailedPrecondition, "volume data on node dev02 is a leftover", "ctl volume unpin data-before")
				if _, err := w.UnpinVolume(w.Ctx(), &controlv1.UnpinVolumeRequest{RequestId: newRequestID(), Ref: "data-before"}); err != nil {
					t.Fatal(err)
				}
				if err := pin(w); err != nil {
					t.Fatal(err)
				}
				w.wantPins("data:2")
			})
		})
	}
}
