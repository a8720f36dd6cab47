package placeholder

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestBindServiceReplacesOnlyThePlaceholdersOfTheService(t *testing.T) {
	t.Parallel()
	web := &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "web", Labels: map[string]string{"a.b": "1", "odd": "{{.Node.ID}}"}}}
	for text, want := range map[string]string{
		`A={{.Service.Name}}-{{.Node.ID}}-{{secret "pw"}}`: `A=web-{{.Node.ID}}-{{secret "pw"}}`,
		`A=my.Service {{- index .Service.Labels "a.b"}}`:   `A=my.Service1`,
		`A={{with .Service}}{{.Name}}{{end}}`:              `A=web`,
		`A={{.Service.Labels.odd}}`:                        `A={{"{{.Node.ID}}"}}`,
		`A={{print .Service.Name .Node.ID}}`:               "",
	} {
		tpl := taskWithSecret(text).Template
		if err := BindService(tpl, web); tpl.GetContainer().GetEnv()[0] != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %s, %v; want %q", text, tpl.GetContainer().GetEnv(), err, want)
		}
	}
}
