package dockerapi

import (
	"testing"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestNoNewPrivilegesReplacesTasksOnlyIfItHasAnEffect(t *testing.T) {
	t.Parallel()
	const forbid = `,"Privileges":{"NoNewPrivileges":true}`
	for _, tt := range []struct {
		name         string
		minor        int
		sent         string
		defaults     uint32
		stored, want bool
	}{
		{"added", 44, forbid, 2, false, true},
		{"kept", 44, forbid, 2, true, true},
		{"removed", 44, "", 2, true, false},
		{"unknown to the client", 43, "", 2, true, true},
		{"forbidden by the defaults", 44, forbid, 1, false, false},
		{"forbidden by the defaults, and kept", 44, forbid, 1, true, true},
		{"forbidden by the defaults, with another change", 44, forbid + `,"TTY":true`, 1, false, true},
	} {
		v := &controlv1.ServiceView{
			Service:  &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "web"}},
			Template: &modelv1.TaskTemplate{Defaults: tt.defaults, Container: &modelv1.ContainerSpec{Image: "a:1", NoNewPrivileges: tt.stored}},
		}
		body := `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"a:1"` + tt.sent + `}}}`
		_, want, err := readService(versionedRequest(tt.minor, []byte(body)), v)
		req := &controlv1.UpdateServiceRequest{}
		if err == nil {
			err = fillUpdate(req, v, want)
		}
		if got := req.GetTemplate().GetContainer().GetNoNewPrivileges(); err != nil || got != tt.want {
			t.Errorf("%s: no_new_privileges is %t, %v; want %t", tt.name, got, err, tt.want)
		}
	}
}
