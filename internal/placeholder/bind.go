package placeholder

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"text/template/parse"

	"github.com/skep-project/skep/internal/secretenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// BindService replaces the placeholders below .Service in the variables, mounts and log tag of t, so that slot 1 of another service
// gets the same values. The other placeholders stay. The caller must own t.
func BindService(t *modelv1.TaskTemplate, service *modelv1.Service) (first error) {
	room := maxBoundBytes
	fill := func(field string, text *string) {
		if first != nil || !strings.Contains(*text, ".Service") {
			return
		}
		bound, err := bind(*text, slotValues(service, 1), room)
		if *text, room = bound, room-len(bound); err != nil {
			first = fmt.Errorf("%.100s: %w", field, err)
		}
	}
	for i, variable := range t.GetContainer().GetEnv() {
		name, _, _ := strings.Cut(variable, "=")
		fill("env "+name, &t.Container.Env[i])
	}
	for _, m := range t.GetContainer().GetMounts() {
		expandMount(m, fill)
	}
	if t.GetLogDriver() != nil {
		fill("log option tag", &t.LogDriver.Tag)
	}
	return first
}

// maxBoundBytes limits the texts that BindService makes for one template. More are an error.
const maxBoundBytes = 512 << 10

// bind expands each outermost placeholder that uses .Service.
func bind(text string, values slotPlaceholders, limit int) (string, error) {
	tree := parse.New("value")
	tree.Mode = parse.SkipFuncCheck
	if _, err := tree.Parse(text, "", "", map[string]*parse.Tree{}); err != nil {
		return "", errTemplate
	}
	var secrets map[string]string
	if secretenv.Is(text) {
		secrets = map[string]string{} // for the same urlquery as in the source
	}
	var out strings.Builder
	for _, node := range tree.Root.Nodes {
		part := node.String()
		if node.Type() != parse.NodeText && strings.Contains(part, ".Service") {
			value, err := expandWithSecrets(part, values, secrets)
			if err != nil || secretenv.Is(part) {
				return "", errors.New("a placeholder with .Service has no value, or also depends on the node, the task or a secret")
			}
			if part = value; strings.Contains(value, "{") { // a label must not become a placeholder
				part = "{{" + strconv.Quote(value) + "}}"
			}
		}
		if out.WriteString(part); out.Len() > limit {
			return "", fmt.Errorf("the placeholders expand to more than %d KiB together", maxBoundBytes>>10)
		}
	}
	return out.String(), nil
}
