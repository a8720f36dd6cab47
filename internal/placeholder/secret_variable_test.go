package placeholder

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func taskWithSecret(env ...string) Task {
	return Task{ServiceName: "web", Slot: 2, Template: &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{Env: env}, Secrets: []*modelv1.FileReference{{Name: "shop_pw", Target: "/run/secrets/pw"}},
	}}
}

func TestOnlySecretVariablesReturnsTheDataOfASecret(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`A={{secret "pw"}}`: "A=a@{{.}}\n\x00",
		`A={{.Service.Name}}:{{secret "/run/secrets/pw" | urlquery}}`: "A=web:a%40%7B%7B.%7D%7D%0A\x00",
		`A={{if eq .Task.Slot "1"}}{{secret "pw"}}{{end}}`:            "A=\x00",
		`A={{with ""}}{{else}}{{slice (secret "pw") 1 2}}{{end}}`:     "A=@\x00",
		"A={{`{{secret \"pw\"}}`}}":                                   "",
		`A=secret {{.Task.Slot}}`:                                     "",
	} {
		task := taskWithSecret(text)
		if got, err := SecretVariables(task, []string{"a@{{.}}\n"}); string(got) != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", text, got, err, want)
		}
		if shown := VisibleTaskTemplate(task).GetContainer().GetEnv()[0]; (shown == text) != (want != "") {
			t.Errorf("%s is shown as %s, want only secret variables unchanged", text, shown)
		}
	}
}

func TestAnInvalidSecretVariableIsRefusedWithoutData(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`A={{secret "shop_pw"}}`:              `env A: the service has no secret with the target "shop_pw"`,
		`A={{if false}}{{secret "x"}}{{end}}`: `no secret with the target "x"`,
		`A={{secret (secret "pw")}}`:          "want one name in quotes",
		`A={{"pw" | secret}}`:                 "want one name in quotes",
		`A={{secret pw}}`:                     "want one name in quotes",
		`{{secret "pw"}}=1`:                   "the name of a variable",
		`{{secret "pw"}}`:                     "the name of a variable",
		`PATH={{secret "pw"}}`:                "the search path",
		`A={{secret "pw"}}{{.Task.Sot}}`:      "unknown placeholder .Task.Sot",
		`A={{secret "pw" | trim}}`:            `want {{secret "NAME"}} or`,
		`A={{secret 'pw'}}`:                   "with double quotes",
		`A={{config "pw"}}`:                   "invalid template",
	} {
		if _, err := Expand(taskWithSecret(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
	task := taskWithSecret()
	task.Template.Container.Hostname, task.Template.LogDriver = `{{secret "pw"}}`, &modelv1.LogDriver{Tag: `{{secret "pw"}}`}
	task.Template.Container.Mounts = []*modelv1.Mount{{Source: `{{secret "pw"}}`}}
	if _, err := Expand(task); err == nil || strings.Count(err.Error(), "only a variable can have a secret") != 3 {
		t.Errorf("got %v, want a refusal of host name, mount and tag", err)
	}
}

func TestUnfitDataRejectsATaskWithoutItsText(t *testing.T) {
	t.Parallel()
	task := taskWithSecret(slices.Repeat([]string{`DB={{secret "pw"}}`}, 20)...)
	for want, data := range map[string]string{
		"env DB: the value has a NUL byte":         "hunter2\x00B=1",
		"env DB: expands to more than 65536 bytes": strings.Repeat("hunter2", 10_000),
		"more than 1024 KiB together":              strings.Repeat("hunter2", 9_000),
	} {
		_, err := SecretVariables(task, []string{data})
		if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("got %.200v, want a rejection with %q", err, want)
		}
	}
}

func FuzzSecretVariable(f *testing.F) {
	for _, seed := range []string{`A={{secret "pw"}}`, `A={{secret (secret "pw")}}`, `A={{(secret "pw").X}}`, `A={{index .Task (secret "pw")}}`, `{{define "value"}}A={{secret "pw"}}{{end}}`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		const data = "0f3a9c51e7"
		got, err := SecretVariables(taskWithSecret(text), []string{data})
		if err != nil && strings.Contains(err.Error(), data) && !strings.Contains(text, data) {
			t.Errorf("the error has the secret: %v", err)
		}
		if name, _, _ := strings.Cut(text, "="); got != nil && (!strings.HasPrefix(string(got), name+"=") || strings.Count(string(got), "\x00") != 1) {
			t.Errorf("got %q, want one variable with the name %q", got, name)
		}
	})
}

func TestOnlyASecretVariableEncodesASpaceForEachPartOfAURL(t *testing.T) {
	t.Parallel()
	task := taskWithSecret(`A={{secret "pw" | urlquery}}`, `B={{"a b+" | urlquery}}`)
	if got, err := SecretVariables(task, []string{"a b+"}); string(got) != "A=a%20b%2B\x00" || err != nil {
		t.Errorf("got %q, %v; want %%20 for the space", got, err)
	}
	if got := VisibleTaskTemplate(task).GetContainer().GetEnv()[1]; got != "B=a+b%2B" {
		t.Errorf("got %q, want + for the space", got)
	}
	if got, err := bind(`A={{urlquery .Service.Name " "}}{{secret "pw"}}`, slotPlaceholders{}, 100); got != `A=%20{{secret "pw"}}` {
		t.Errorf("got %q, %v; want %%20 in a one-off job too", got, err)
	}
}
