package exec

import (
	"testing"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAMountWithoutTheOptionGetsThePinOfItsTask(t *testing.T) {
	t.Parallel()
	m, pin := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db"}, Pin{ID: id.New(), Used: true}
	if v, err := VolumeOf(m, map[string]Pin{"db": pin}); err != nil || v.Pin == nil || *v.Pin != pin {
		t.Errorf("%+v, %v; want the pin, so that the task does not start without the data", v, err)
	}
	if v, err := VolumeOf(m, map[string]Pin{"other": pin}); err != nil || v.Pin != nil {
		t.Errorf("%+v, %v; want a volume without a pin", v, err)
	}
}
