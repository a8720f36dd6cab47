package placeholder

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"text/template"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/secretenv"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// secretsDir is the directory of the secrets with a relative target.
const secretsDir = "/run/secrets"

// maxSecretVariables limits the secret variables of a task together, in bytes: half of what Linux usually allows for the
// arguments and variables of a program. A task with more is rejected.
const maxSecretVariables = 1 << 20

// exampleSecret stands for the data of each secret when a variable is only checked.
var exampleSecret = strings.Repeat("x", 128)

// SecretVariables returns the secret variables of a task, each as "NAME=value" and a NUL; nil if it has none. secrets has the
// contents of the template's secrets, in their order. An error is [taskstate.ErrRejected], and names only the variable.
func SecretVariables(task Task, secrets []string) (all []byte, err error) {
	for _, variable := range task.Template.GetContainer().GetEnv() {
		if !secretenv.Is(variable) {
			continue
		}
		filled, err := expandSecretVariable(task, variable, func(i int) string { return secrets[i] })
		if all = append(append(all, filled...), 0); len(all) > maxSecretVariables {
			err = fmt.Errorf("the variables with secrets have more than %d KiB together", maxSecretVariables>>10)
		}
		if err != nil {
			name, _, _ := strings.Cut(variable, "=")
			return nil, taskstate.Reject(fmt.Errorf("env %.100s: %w; read the secret from its file", name, err))
		}
	}
	return all, nil
}

// CheckSecretData returns the error of [SecretVariables] if the secrets that isNew selects had this data. All other secrets get
// an example, so that the result tells nothing about their data.
func CheckSecretData(task Task, data string, isNew func(*modelv1.FileReference) bool) error {
	secrets := slices.Repeat([]string{exampleSecret}, len(task.Template.GetSecrets()))
	for i, r := range task.Template.GetSecrets() {
		if isNew(r) {
			secrets[i] = data
		}
	}
	_, err := SecretVariables(task, secrets)
	return err
}

// checkSecretVariable returns the faults of a secret variable that do not depend on the data.
func checkSecretVariable(task Task, variable string) error {
	_, err := expandSecretVariable(task, variable, func(int) string { return exampleSecret })
	return err
}

// expandSecretVariable returns "NAME=value". data returns a secret by its position in the template.
func expandSecretVariable(task Task, variable string, data func(int) string) (string, error) {
	switch name, _, _ := strings.Cut(variable, "="); {
	case strings.Contains(name, "{{"):
		return "", errors.New("the name of a variable with a secret cannot have placeholders")
	case name == "PATH": // errors quote the path of the program
		return "", errors.New("the search path cannot have a secret")
	}
	targets, err := secretenv.Targets(variable)
	if err != nil {
		return "", err
	}
	secrets := map[string]string{}
	for _, target := range targets {
		i := secretAt(task.Template, target)
		if i < 0 {
			return "", fmt.Errorf("the service has no secret with the target %.100q; add the secret, or use its file name in the container", target)
		}
		secrets[target] = data(i)
	}
	filled, err := expandWithSecrets(variable, task.placeholderValues(), secrets)
	if strings.ContainsRune(filled, 0) {
		return "", errors.New("the value has a NUL byte")
	}
	return filled, err
}

// secretAt returns the position of the secret with a target, or -1. In a client, the references can still lack their defaults.
func secretAt(t *modelv1.TaskTemplate, target string) int {
	target = absolute(secretsDir, target)
	return slices.IndexFunc(t.GetSecrets(), func(r *modelv1.FileReference) bool {
		return absolute(secretsDir, cmp.Or(r.GetTarget(), r.GetName())) == target
	})
}

func absolute(dir, target string) string {
	if path.IsAbs(target) {
		return target
	}
	return path.Join(dir, target)
}

// escapeForURL is urlquery in a secret variable. A plus sign is a space only in the query of a URL, not in its password.
func escapeForURL(args ...any) string {
	return strings.ReplaceAll(template.URLQueryEscaper(args...), "+", "%20")
}

var secretPlaceholder = lazy.Regexp(`\{\{[-\s]*secret\b`)

// invalidTemplate returns an error with an example of what text probably means.
func invalidTemplate(text string) error {
	if secretPlaceholder().MatchString(text) {
		return errors.New(`invalid template; want {{secret "NAME"}} or {{secret "NAME" | urlquery}}, with double quotes`)
	}
	return errTemplate
}
