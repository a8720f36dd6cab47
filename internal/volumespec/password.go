package volumespec

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// hiddenPassword replaces the passwords that users see in the options of a volume.
const hiddenPassword = "(hidden)"

// mountPassword matches an option with a secret for the file system: "password" and "pass" of SMB, and
// "secret" of Ceph. As for the kernel's SMB client, two commas are one in the password.
var mountPassword = lazy.Regexp(`(?i)((?:^|[,="])\s*(?:pass|secret)[^=,]*=)(?:,,|[^,])*`)

// HidePasswords replaces the passwords in mount options such as "username=web,password=x".
func HidePasswords(text string) string {
	return mountPassword().ReplaceAllString(text, "${1}"+hiddenPassword)
}

// HasPassword reports whether the options of a volume contain a password that is not hidden.
func HasPassword(m *modelv1.Mount) bool {
	options := m.GetVolumeOptions()["o"]
	return HidePasswords(options) != options
}

// VisibleOptions returns the options of a volume as users may see them: without passwords.
func VisibleOptions(options map[string]string) map[string]string {
	visible := HidePasswords(options["o"])
	if visible == options["o"] {
		return options
	}
	out := maps.Clone(options)
	out["o"] = visible
	return out
}

// HasHiddenPassword reports whether options are those of VisibleOptions, and a password is missing.
func HasHiddenPassword(options map[string]string) bool {
	return strings.Contains(options["o"], "="+hiddenPassword)
}

// VisibleTemplate returns a template as users may see it: without the passwords of its volumes, and without
// the fields that only managers set.
func VisibleTemplate(t *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	if !slices.ContainsFunc(t.GetContainer().GetMounts(), func(m *modelv1.Mount) bool {
		return m.GetCheckOptions() || m.GetWaitForPin() || HasPassword(m)
	}) {
		return t
	}
	t = proto.CloneOf(t)
	for _, m := range t.GetContainer().GetMounts() {
		m.VolumeOptions, m.CheckOptions, m.WaitForPin = VisibleOptions(m.GetVolumeOptions()), false, false
	}
	return t
}

// ReplacePasswords gives all volumes of t that have a password, also a hidden one, this one instead. The caller owns t.
func ReplacePasswords(t *modelv1.TaskTemplate, password string) {
	for _, m := range t.GetContainer().GetMounts() {
		if options, has := m.GetVolumeOptions()["o"]; has {
			m.VolumeOptions["o"] = strings.ReplaceAll(HidePasswords(options), hiddenPassword, password)
		}
	}
}
