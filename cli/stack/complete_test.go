package stack

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/networkspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func webService() (*modelv1.ServiceSpec, *modelv1.TaskTemplate) {
	return &modelv1.ServiceSpec{Name: "web", Ports: []*modelv1.PublishedPort{{Target: 80}}}, &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "nginx"}}
}

func TestACheckedServiceIsTheStoredOne(t *testing.T) {
	t.Parallel()
	old, tpl, err := completeService(nil, &modelv1.ServiceSpec{Name: "web", Ports: []*modelv1.PublishedPort{{Target: 80, Published: 30007}}},
		&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "nginx"}})
	if err != nil {
		t.Fatal(err)
	}
	if old.GetUpdate().GetWait() != modelv1.UpdateWait_UPDATE_WAIT_MONITORED || tpl.GetContainer().GetImage() != "docker.io/library/nginx:latest" {
		t.Errorf("checked as %v and %v, want the defaults of the managers", old, tpl)
	}
	spec, again := webService()
	spec, again, err = completeService(old, spec, again)
	if err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(old, spec) || !proto.Equal(tpl, again) {
		t.Errorf("without its chosen port, the service is %v and %v; want %v and %v", spec, again, old, tpl)
	}
}

func TestChecksReportAllFaultsOfAnObject(t *testing.T) {
	t.Parallel()
	spec, tpl := webService()
	spec.Labels, tpl.Container.Dir = map[string]string{"": "x"}, "relative"
	_, _, service := completeService(nil, spec, tpl)
	spec, tpl = webService()
	_, _, mode := completeService(&modelv1.ServiceSpec{Name: "web", Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}}, spec, tpl)
	for name, tt := range map[string]struct {
		err  error
		want []string
	}{
		"service": {service, []string{"service web: ", "a key is empty", "working directory"}},
		"mode":    {mode, []string{"service mode change is not allowed"}},
		"network": {networkspec.Check(&modelv1.NetworkSpec{Name: "a b", Subnets: []string{"x"}}), []string{"a b", `subnet "x"`}},
		"options": {networkspec.Check(&modelv1.NetworkSpec{Name: "a", Options: map[string]string{"encrypted": "", "mtu": "1"}}), []string{"mtu=1"}},
		"secret":  {filespec.Check(modelv1.FileKind_FILE_KIND_SECRET, &modelv1.FileSpec{Name: "-"}, nil), []string{"secret -: ", "the data is empty"}},
		"config":  {filespec.Check(modelv1.FileKind_FILE_KIND_CONFIG, &modelv1.FileSpec{Name: "a"}, make([]byte, filespec.MaxConfigBytes+1)), []string{"at most"}},
	} {
		for _, want := range tt.want {
			if tt.err == nil || !strings.Contains(tt.err.Error(), want) {
				t.Errorf("%s: error %v, want %q", name, tt.err, want)
			}
		}
	}
	if err := networkspec.Check(&modelv1.NetworkSpec{Name: "a", Options: map[string]string{"encrypted": "true"}}); err != nil {
		t.Errorf("an encrypted network is refused: %v", err)
	}
}
