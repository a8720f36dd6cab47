package placeholder_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fixedHostnames says whether each host name is fixed.
var fixedHostnames = map[string]bool{
	"db": true, "db{{.Task.Slot}}": true, "db {{- .Task.Slot }}": true, "{{.Service.Name}}-{{.Task.ID}}": true, "{{.Service.ID}}{{.Node.ID}}": true,
	"db{{/* note */}}": true, strings.Repeat("a", 64) + "{{.Task.Slot}}": true,
	"{{.Node.Hostname}}": false, "{{.Node.Platform.OS}}": false, "{{.Service.Labels.x}}": false, "{{.Node}}": false, "{{.}}": false,
	"{{$.Node.Hostname}}": false, "{{$x := .Task.Slot}}db": false, "{{.Task.Slot | len}}": false, `{{print .Task.Slot}}`: false,
	"{{if .Node.Hostname}}db{{end}}": false, "{{with .Node}}{{.Hostname}}{{end}}": false, "{{": false,
}

func TestAHostNameIsFixedOnlyWithValuesThatTheManagersChoose(t *testing.T) {
	t.Parallel()
	for text, want := range fixedHostnames {
		if got := placeholder.FixedHostname(text) != nil; got != want {
			t.Errorf("%s is fixed: got %v, want %v", text, got, want)
		}
	}
}

// FuzzFixedHostname checks that a fixed host name is the one that the container gets, whatever its node reports.
func FuzzFixedHostname(f *testing.F) {
	for text := range fixedHostnames {
		f.Add(text, uint64(2))
		f.Add(text, uint64(0))
	}
	f.Add(`{{define "value"}}{{.Node.Hostname}}{{end}}`, uint64(1))
	f.Fuzz(func(t *testing.T, text string, slot uint64) {
		expand := placeholder.FixedHostname(text)
		if expand == nil {
			return
		}
		task := placeholder.Task{ID: id.ID{1}, Service: id.ID{2}, Node: id.ID{3}, Slot: slot, ServiceName: "pg"}
		got := expand(task)
		task.NodeHostname, task.ServiceLabels = "dev01", map[string]string{"x": "y"}
		task.Template = &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Hostname: text}}
		if want := placeholder.Hostname(task); got != want && want != "" {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	})
}
