package composefile_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-project/skep/cli/stack/composefile"
)

// project returns the files, as read does, and their project.
func project(t *testing.T, files map[string]string, environ ...string) (*composefile.File, *types.Project) {
	t.Helper()
	f, err := read(t, files, environ...)
	if err != nil {
		t.Fatal(err)
	}
	p, err := f.Project(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return f, p
}

// withoutDirs removes the directory from the file at the beginning of each line.
func withoutDirs(text string) string {
	return regexp.MustCompile(`(?m)^/\S*/`).ReplaceAllString(text, "")
}

const choicesFile = `services:
  a:
    image: redis
    deploy: {update_config: {order: "${O:-stop-first}"}}
  b:
    image: redis
    deploy: {rollback_config: {order: $ORDER}}
    depends_on: {a: {condition: "service_${WAIT:-healthy}", required: "${REQUIRED:-false}"}}
    volumes: [{type: "${TYPE:-tmpfs}", target: /data}]
    pull_policy: ${PULL:-always}
`

func TestSettingsWithFixedValuesAcceptVariables(t *testing.T) {
	t.Parallel()
	f, p := project(t, map[string]string{"shop.yml": choicesFile}, "ORDER=start-first")
	a, b := p.Services["a"], p.Services["b"]
	got := strings.Join([]string{a.Deploy.UpdateConfig.Order, b.Deploy.RollbackConfig.Order, b.DependsOn["a"].Condition, b.Volumes[0].Type, b.PullPolicy}, " ")
	if want := "stop-first start-first service_healthy tmpfs always"; got != want || b.DependsOn["a"].Required {
		t.Errorf("values %q and the dependency %+v, want %q and one that is not required", got, b.DependsOn["a"], want)
	}
	for variables, want := range map[bool]string{false: "order: stop-first", true: "order: ${O:-stop-first}"} {
		if merged, err := f.Merged(t.Context(), variables); err != nil || !strings.Contains(string(merged), want) {
			t.Errorf("merged: %s, %v; want %s", merged, err, want)
		}
	}
}

func TestEachWrongChoiceOfAVariableIsNamedWithoutItsValue(t *testing.T) {
	t.Parallel()
	f, err := read(t, map[string]string{"shop.yml": choicesFile}, "O=hunter2", "ORDER=stop-first", "PULL=hunter2")
	if err != nil {
		t.Fatal(err)
	}
	want := regexp.MustCompile(`^shop.yml: line 4: services.a.deploy.update_config.order: value must be one of 'start-first', 'stop-first', also as the value of a variable\n` +
		`shop.yml: line 10: services.b.pull_policy: value must match .*always.*$`)
	if _, err := f.Project(t.Context()); err == nil || !want.MatchString(withoutDirs(err.Error())) || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("error %v, want %s", err, want)
	}
}

func TestAVariableHidesNoOtherFault(t *testing.T) {
	t.Parallel()
	for setting, want := range map[string]string{
		"deploy: {update_config: {order: first}}": "value must be one of",
		"ports: $PORTS": "want list, got text",
		"imgae: $IMAGE": "there is no such setting",
	} {
		if _, err := read(t, map[string]string{"shop.yml": "services:\n  a:\n    " + setting}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error %v, want %s", setting, err, want)
		}
	}
}
