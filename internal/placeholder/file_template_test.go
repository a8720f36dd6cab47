package placeholder

import (
	"errors"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// templatedSpec returns a task with the secret key, the config /etc/app.conf and two variables.
func templatedSpec() Task {
	return Task{
		ID: id.ID{1}, ServiceName: "web", Slot: 3, NodeHostname: "dev01", ServiceLabels: map[string]string{"tier": "db"},
		Template: &modelv1.TaskTemplate{
			Container: &modelv1.ContainerSpec{Env: []string{"PORT=80", "EMPTY="}},
			Secrets:   []*modelv1.FileReference{{File: []byte("a"), Name: "db-key", Target: "/run/secrets/key"}},
			Configs:   []*modelv1.FileReference{{File: []byte("b"), Name: "conf", Target: "/etc/app.conf"}},
		},
	}
}

func expandFile(t *testing.T, text string, read func(*modelv1.FileReference) ([]byte, error)) (string, error) {
	t.Helper()
	f, err := ParseFileTemplate([]byte(text))
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	s := templatedSpec()
	data, err := f.Expand(s, s.Template.GetContainer(), read)
	return string(data), err
}

func TestTemplatesOfFilesHaveDockersFunctions(t *testing.T) {
	t.Parallel()
	read := func(r *modelv1.FileReference) ([]byte, error) { return []byte("data of " + r.GetName()), nil }
	for text, want := range map[string]string{
		"":                                "",
		"plain\r\n":                       "plain\r\n",
		"{{ secret `key` }}":              "data of db-key",
		`{{ secret "/run/secrets/key" }}`: "data of db-key",
		`{{ config "etc/app.conf" }}`:     "data of conf",
		`{{ env "PORT" }}{{ env "EMPTY" }}{{ env "NONE" }}`:                                    "80",
		"{{ .Service.Name }}.{{ .Task.Slot }}@{{ .Node.Hostname }} {{ .Service.Labels.tier }}": "web.3@dev01 db",
		`{{ if eq (env "PORT") "80" }}http{{ else }}other{{ end }}`:                            "http",
		`{{ with secret "key" }}{{ . | printf "%.4s" | js }}{{ end }}`:                         "data",
		`{{ $x := env "PORT" }}{{ $x }}{{/* a comment */}}`:                                    "80",
		`{{ printf "%[1]s-%[1]s %*d" (env "PORT") 4 7 }}`:                                      "80-80    7",
		`{{ printf "%d%% 2026" 7 }}`:                                                           "7% 2026",
	} {
		if got, err := expandFile(t, text, read); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestInvalidTemplatesAreRefusedWithoutTheirText(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"a\nhunter2 {{ secret }\n":                            "invalid template in line 2",
		"{{ hunter2 }}":                                       "invalid template in line 1",
		"{{ range .Service.Labels }}hunter2{{ end }}":         "range is not supported",
		"{{ if true }}{{ range 9 }}hunter2{{ end }}{{ end }}": "range is not supported",
		`{{ define "hunter2" }}{{ end }}`:                     "define and block are not supported",
		`{{ template "hunter2" }}`:                            "template is not supported",
		strings.Repeat("{{ if true }}", 5001):                 "more than 5000 placeholders",
		"{{ eq" + strings.Repeat(" .", 5000) + "}}":           "more than 5000 placeholders",
		"{{ len (eq" + strings.Repeat(" .", 5000) + ") }}":    "more than 5000 placeholders",
	} {
		if _, err := ParseFileTemplate([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
	long := func(*modelv1.FileReference) ([]byte, error) { return []byte(strings.Repeat("hunter2", 1000)), nil }
	for text, want := range map[string]string{
		`{{ secret "other" }}`:                    `the service has no secret with the target "other"`,
		"hunter2 {{ .Service.Port }}":             "unknown placeholder .Service.Port",
		"{{ .Service.Labels.none }}":              "unknown placeholder .Service.Labels.none",
		strings.Repeat(`{{ secret "key" }}`, 200): "expands to more than 1000 KiB",
		`{{ printf "%1000000d" 1 }}`:              "return too much data",
		`{{ printf "%*d" 1000000 1 }}`:            "return too much data",
		`{{ $x := secret "key" }}` + strings.Repeat(`{{ $x = print $x $x }}`, 40):         "return too much data",
		`{{ $x := secret "key" }}{{ printf "` + strings.Repeat("%[1]s", 1000) + `" $x }}`: "return too much data",
		`{{ len (printf "` + strings.Repeat("%[1]999d", 10000) + `" 1) }}`:                "return too much data",
		strings.Repeat(`{{ $x := printf "%.0s" (secret "key") }}`, 1000):                  "return too much data",
	} {
		got, err := expandFile(t, text, long)
		if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") || got != "" {
			t.Errorf("%.50s: %v, want %q", text, err, want)
		}
	}
	gone := errors.New("the manager is gone")
	if _, err := expandFile(t, `{{ secret "key" }}`, func(*modelv1.FileReference) ([]byte, error) { return nil, gone }); !errors.Is(err, gone) || errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("%v, want the error of the secret, so that the agent tries again", err)
	}
}

// FuzzFileTemplate checks that a template that managers accept expands within the limits, without a panic.
func FuzzFileTemplate(f *testing.F) {
	for _, text := range []string{`{{ secret "key" }}`, `{{ if env "PORT" }}{{ printf "%5d" 7 | js }}{{ end }}`, `{{ with .Service.Labels }}{{ .tier }}{{ end }}`, "{{", `{{ $x := print 1 2 }}{{ $x }}`} {
		f.Add(text)
	}
	read := func(*modelv1.FileReference) ([]byte, error) { return []byte("data"), nil }
	f.Fuzz(func(t *testing.T, text string) {
		p, err := ParseFileTemplate([]byte(text))
		if err != nil {
			return
		}
		s := templatedSpec()
		if data, err := p.Expand(s, s.Template.GetContainer(), read); len(data) > maxExpandedFile || err != nil && !errors.Is(err, taskstate.ErrRejected) {
			t.Errorf("expanded to %d bytes, error %v", len(data), err)
		}
	})
}
