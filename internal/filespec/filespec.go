package filespec

import (
	"strings"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/placeholder"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A secret or config above these limits is refused. Those of its data and name are Docker's.
const (
	MaxSecretBytes = 500 << 10
	MaxConfigBytes = 1000 << 10
	// MaxFileLabelBytes limits the labels, because labels and data must fit into one log entry.
	MaxFileLabelBytes = 8 << 10
	maxFileName       = 64
)

// templateDriver is the only one that Docker has, too.
const templateDriver = "golang"

// fileName is Docker's pattern for names of secrets and configs.
var fileName = lazy.Regexp(`^[a-zA-Z0-9]([a-zA-Z0-9_.-]*[a-zA-Z0-9])?$`)

// kindRules are the rules in which secrets differ from configs.
type kindRules struct {
	name     string // in messages
	maxBytes int
	dir      string // directory of relative targets in the container
}

func rulesOf(kind modelv1.FileKind) kindRules {
	if kind == modelv1.FileKind_FILE_KIND_SECRET {
		return kindRules{name: "secret", maxBytes: MaxSecretBytes, dir: "/run/secrets"}
	}
	return kindRules{name: "config", maxBytes: MaxConfigBytes, dir: "/"}
}

// Check returns one error with all faults of a new secret or config. The error does not contain the data.
func Check(kind modelv1.FileKind, spec *modelv1.FileSpec, data []byte) error {
	var f faults.List
	name, rules := spec.GetName(), rulesOf(kind)
	ValidateName(&f, name)
	f.Check(len(data) > 0, "the data is empty")
	f.Check(len(data) <= rules.maxBytes, "the data has %d bytes: at most %d (%d KiB)", len(data), rules.maxBytes, rules.maxBytes>>10)
	ValidateLabels(&f, spec.GetLabels())
	switch driver := spec.GetTemplateDriver(); driver {
	case "":
	case templateDriver:
		_, err := placeholder.ParseFileTemplate(data)
		f.AddError("data", err)
	default:
		f.Check(false, "template driver %q: want %s", faults.Truncate(driver), templateDriver)
	}
	return f.Err(strings.TrimSpace(rules.name + " " + faults.Truncate(name)))
}

// ValidateLabels adds the faults in the keys and the size of the labels of a secret or config.
func ValidateLabels(f *faults.List, labels map[string]string) {
	f.Labels("label", labels)
	size := 0
	for key, value := range labels {
		size += len(key) + len(value)
	}
	f.Check(size <= MaxFileLabelBytes, "the labels have %d bytes: at most %d", size, MaxFileLabelBytes)
}

// ValidateName adds a fault if no secret or config can have the name.
func ValidateName(f *faults.List, name string) {
	f.Check(len(name) <= maxFileName && fileName().MatchString(name),
		"name %q: want 1 to %d letters, digits, dots, - and _, with a letter or digit at both ends", faults.Truncate(name), maxFileName)
}
